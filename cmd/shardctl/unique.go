package main

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"
)

// uniqueTimeout is no limit: the work grows with the data.
const uniqueTimeout = time.Duration(math.MaxInt64)

func (o *options) uniqueCommand() *cobra.Command {
	build := &cobra.Command{
		Use: "build", Short: "Make the unique indexes of existing tables hold over all shards", Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		Long: `Makes a global index for each unique index that its shards can only check for themselves, because the shard key is not part of it.
Clients go on working. Unique indexes that are created through a proxy later hold over all shards from the start.

Values that several rows have are listed; their index stays as it was until you have changed the rows and repeat the command.
If the command is interrupted, repeat it: it goes on with what is missing.
If an upgrade is due or has begun, it does what shardctl upgrade does, and so refuses while older proxies run.

Exit status: 0 all unique indexes hold over all shards; 1 standard error counts those that do not.`,
		Example: "  shardctl unique build",
		RunE:    func(cmd *cobra.Command, _ []string) error { return o.uniques(cmd, "UNIQUE BUILD") },
	}
	mend := &cobra.Command{
		Use: "mend", Short: "Compare the global indexes with the rows, and mend what differs", Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		Long: `Adds the entries that rows lack, and removes those that have no row. Both can be after a failover that has lost commits, or after
writes past the proxies. Clients go on working.

Exit status: 0 all is well now; 1 standard error counts the indexes with duplicates.`,
		Example: "  shardctl unique mend",
		RunE:    func(cmd *cobra.Command, _ []string) error { return o.uniques(cmd, "UNIQUE MEND") },
	}
	check := &cobra.Command{
		Use: "check", Short: "Compare the global indexes with the rows", Args: between(0, 0), ValidArgsFunction: cobra.NoFileCompletions,
		Long: `Counts the rows that have no entry in a global index, and the entries that have no row. It changes nothing, and clients go on working.

Exit status: 0 all agree; 1 some differ, or could not be read.`,
		Example: "  shardctl unique check",
		RunE:    func(cmd *cobra.Command, _ []string) error { return o.uniques(cmd, "UNIQUE CHECK") },
	}
	return group("unique", "Keep values unique over all shards", build, check, mend)
}

// uniques prints the answer of the console. It returns an error if an index does not hold over all shards.
func (o *options) uniques(cmd *cobra.Command, sql string) error {
	t, err := o.queryWithin(cmd, sql, uniqueTimeout)
	if err != nil {
		return err
	}
	return o.printUniques(cmd, t)
}

func (o *options) printUniques(cmd *cobra.Command, t *table) error {
	err := o.print(cmd, t)
	ill := map[string]bool{}
	for i := range t.rows {
		if status := t.value(i, "status"); status == "failed" || status == "duplicate" || status == "differs" {
			ill[t.value(i, "table")+" "+t.value(i, "index")] = true
		}
	}
	if err == nil && len(ill) > 0 {
		err = fmt.Errorf("%d unique indexes do not hold over all shards yet", len(ill))
	}
	return err
}

// verifyEntries returns an error if a global index differs from the rows. A proxy that cannot compare them gives none.
func (o *options) verifyEntries(cmd *cobra.Command) error {
	t, err := o.queryWithin(cmd, "UNIQUE CHECK", uniqueTimeout)
	var refused refusal
	if errors.As(err, &refused) && (refused.Code == "42601" || refused.Code == "0A000") {
		return nil
	} else if err != nil {
		return err
	}
	for row := range t.rows {
		if t.value(row, "status") != "ok" {
			err = errors.Join(err, fmt.Errorf("global index %s of %s: %s. %s",
				t.value(row, "index"), t.value(row, "table"), t.value(row, "problem"), t.value(row, "hint")))
		}
	}
	return err
}
