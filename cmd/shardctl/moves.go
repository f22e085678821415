package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"shardproxy/admin/form"
	"shardproxy/internal/sleep"
)

const (
	watchEvery    = time.Second
	verifyTimeout = 7 * time.Hour // longer than the console works on one shard; so is planTimeout
	planTimeout   = 12 * time.Minute
)

// movesCommand shows moves, and has a subcommand for each order. `abort`, `reverse` and `finish` are also top-level
// commands. `pause` and `resume` are not, because as top-level commands they pause the proxy.
func (o *options) movesCommand() *cobra.Command {
	all, watch := false, false
	cmd := &cobra.Command{
		Use: "moves", Short: "Key ranges on their way from one shard to another", Args: subcommandNeeded,
		Long: `Lists the moves under way, with --all those that have ended too. Rows, MB, speed, lag, ETA and blockers are of this moment where the proxy
that is asked coordinates the moves; any other proxy knows them as of some two seconds ago. PAUSE_MS is how long clients have waited for the cutovers so far.
STALLED says why a move makes no progress.

Phases: planned, prepared, copying, streaming; hold to flipped are the cutover; released, verified: both shards are compared; soak: the
source follows the target, so that the move can be reversed, for ten minutes or until it is told to finish; cleaning, cleaned. Ends of
another kind: aborted, reversed. failed-verification waits for somebody to decide: reverse, or finish.`,
		Example: "  shardctl moves --watch\n  shardctl moves --all --json\n  shardctl moves pause 7",
		RunE:    func(cmd *cobra.Command, _ []string) error { return o.moves(cmd, all, watch) },
	}
	cmd.Flags().BoolVar(&all, "all", false, "also those that have ended")
	cmd.Flags().BoolVar(&watch, "watch", false, "show them again every second, until Ctrl-C")
	cmd.AddCommand(o.orderCommands("moves ")...)
	return cmd
}

// orderCommands returns the commands for one move. path is the command that they are put under, for the examples.
func (o *options) orderCommands(path string) (list []*cobra.Command) {
	for _, c := range []struct{ verb, short, long string }{
		{
			"abort", "Give a move up",
			"Ends a move whose ranges have not gone to their new owner yet. They stay where they are; slots, publications and copied rows are removed.",
		},
		{
			"pause", "Stop a move where it is",
			"Stops the copy of a move, or puts its cutover off; the stream goes on. The source keeps its log for it meanwhile: mind the disk.",
		},
		{"resume", "Let a paused move go on", "Lets a move go on that was paused."},
		{
			"reverse", "Give the ranges of a move back to its source",
			"Gives the ranges back, with all that was written since. It can be done until the move is cleaned.",
		},
		{
			"finish", "End the soak of a move", "Ends the time in which a move can be reversed: " +
				"its slots and the rows on its source are removed. After a verification that has failed, it takes the new owner's rows.",
		},
	} {
		order := &form.Order{Order: c.verb}
		cmd := &cobra.Command{
			Use: c.verb + " {MOVE | --shard NAME}", Short: c.short, Args: between(0, 1), ValidArgsFunction: o.complete("SHOW MOVES", "id"),
			Long:    c.long + "\n\nExit status: 0 the moves follow; 1 one does not, and standard error says why.",
			Example: "  shardctl " + path + c.verb + " 7\n  shardctl " + path + c.verb + " --shard s5",
			RunE:    func(cmd *cobra.Command, args []string) error { return o.order(cmd, order, args) },
		}
		cmd.Flags().StringVar(&order.Shard, "shard", "", "all open moves from and to this shard")
		list = append(list, cmd)
	}
	return list
}

// topOrders returns the orders that are also top-level commands.
func (o *options) topOrders() []*cobra.Command {
	return slices.DeleteFunc(o.orderCommands(""), func(c *cobra.Command) bool {
		return strings.HasPrefix(c.Use, "pause ") || strings.HasPrefix(c.Use, "resume ")
	})
}

func (o *options) order(cmd *cobra.Command, order *form.Order, args []string) (err error) {
	if (len(args) == 1) == (order.Shard != "") {
		return usageError{cmd.CommandPath(), fmt.Errorf("the form is `%s`", cmd.UseLine())}
	}
	if len(args) == 1 {
		if order.Move, err = moveID(cmd, args[0]); err != nil {
			return err
		}
	}
	t, err := o.queryWithin(cmd, form.Text(order), planTimeout) // each move may take some seconds to answer
	if err != nil {
		return err
	}
	var refusals []string
	for i := range t.rows {
		id, answer := t.value(i, "id"), t.value(i, "answer")
		if strings.HasPrefix(answer, "refused") {
			refusals = append(refusals, id)
		}
		if !o.json {
			fmt.Fprintf(cmd.OutOrStdout(), "move %s: %s %s\n", id, order.Order, answer)
		}
	}
	if o.json {
		err = t.json(cmd.OutOrStdout())
	}
	if len(refusals) > 0 {
		return fmt.Errorf("not all moves follow; these do not: %s", strings.Join(refusals, ", "))
	}
	return err
}

func moveID(cmd *cobra.Command, typed string) (int64, error) {
	id, err := strconv.ParseUint(typed, 10, 63)
	if err != nil {
		return 0, usageError{cmd.CommandPath(), fmt.Errorf("%q is not the number of a move", typed)}
	}
	return int64(id), nil
}

// moveColumns lists the columns for people. --json has all columns.
var moveColumns = []string{
	"id", "kind", "source", "target", "phase", "back", "percent", "rows", "mb", "mb_per_s", "lag_bytes", "eta",
	"pause_ms", "paused", "throttle", "alarm", "blockers", "error", "stalled",
}

func (o *options) moves(cmd *cobra.Command, all, watch bool) error {
	sql := form.Text(&form.ShowMoves{All: all})
	for first := true; ; first = false {
		t, err := o.query(cmd, sql)
		if err != nil && cmd.Context().Err() != nil && !first {
			return nil
		}
		if err != nil {
			return err
		}
		if watch && isTerminal(cmd.OutOrStdout()) {
			fmt.Fprint(cmd.OutOrStdout(), "\x1b[H\x1b[2J")
		}
		if err := o.printMoves(cmd, t); err != nil || !watch {
			return err
		}
		if sleep.For(cmd.Context(), watchEvery) != nil {
			return nil
		}
	}
}

func (p *printer) printMoves(cmd *cobra.Command, t *table) error {
	if p.json {
		return t.json(cmd.OutOrStdout())
	}
	return t.only(moveColumns).text(cmd.OutOrStdout())
}

// isTerminal reports whether w is a terminal, and not a file or a pipe.
func isTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}

func (o *options) verifyCommand() *cobra.Command {
	move := ""
	cmd := &cobra.Command{
		Use: "verify [SHARD | RANGE]", Short: "Whether all rows are on the shard that owns their key",
		Long: `Counts the rows of the sharded tables, and those that are misplaced: of keys that their shard does not own, and that are not on their way.
Ten keys of them are named for each table. It reads whole tables, of all shards, or of one, or the rows of one key range on all shards.
A range is called by its first hash, as ` + "`shardctl ranges`" + ` has it, with 0x before the hexadecimal form.
Without an argument it also compares the global indexes with the rows, as ` + "`shardctl unique check`" + ` does.

With --move it says what came of the comparison of source and target that each move makes by itself.

Exit status: 0 all rows are in place; 1 some are not, a global index differs, or a move was not verified.`,
		Example: "  shardctl verify\n  shardctl verify s1\n  shardctl verify 0x4000000000000000\n  shardctl verify --move 7",
		Args:    between(0, 1), ValidArgsFunction: o.completeShard,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case move != "" && len(args) > 0:
				return usageError{cmd.CommandPath(), errors.New("a move has its shards and ranges already")}
			case move != "":
				return o.verifyMove(cmd, move)
			case len(args) == 0:
				if err := o.verify(cmd, "VERIFY"); err != nil {
					return err
				}
				return o.verifyEntries(cmd)
			case aHash.MatchString(args[0]):
				return o.verify(cmd, form.Text(&form.VerifyRange{Range: form.Hash{Typed: args[0]}}))
			}
			return o.verify(cmd, form.Text(&form.VerifyShard{Shard: args[0]}))
		},
	}
	cmd.Flags().StringVar(&move, "move", "", "number of a move")
	return cmd
}

func (o *options) verify(cmd *cobra.Command, sql string) error {
	t, err := o.queryWithin(cmd, sql, verifyTimeout)
	if err != nil {
		return err
	}
	var sums [3]int
	for i, column := range []string{"rows", "misplaced", "moving"} {
		for row := range t.rows {
			n, _ := strconv.Atoi(t.value(row, column)) // the console always sends numbers
			sums[i] += n
		}
	}
	if o.json {
		err = t.json(cmd.OutOrStdout())
	} else if err = t.text(cmd.OutOrStdout()); err == nil && sums[1] == 0 {
		fmt.Fprintf(cmd.OutOrStdout(), "\n%s in place, %s of moves that go on\n", plural(sums[0]-sums[2], "row"), plural(sums[2], "row"))
	}
	if err == nil && sums[1] > 0 {
		err = fmt.Errorf("%s misplaced", plural(sums[1], "row")+map[bool]string{true: " is", false: " are"}[sums[1] == 1])
	}
	return err
}

func (o *options) verifyMove(cmd *cobra.Command, id string) error {
	number, err := moveID(cmd, id)
	if err != nil {
		return err
	}
	t, err := o.query(cmd, form.Text(&form.VerifyMove{Move: number}))
	if err != nil {
		return err
	}
	if err := o.printRecord(cmd, &record{*t}); err != nil {
		return err
	}
	if t.value(0, "verified") != "yes" {
		return fmt.Errorf("move %s is not verified: %s", id, t.value(0, "detail"))
	}
	return nil
}

// settled says whether a command with --wait still has to wait for a move.
type settled struct {
	done bool
	err  error
}

// settledOf reads the state of one move. A move has settled when the ranges have their new owner and both shards have
// the same rows. With cleaned, nothing of the move may be left, either.
func settledOf(t *table, row int, cleaned bool) settled {
	id, phase := t.value(row, "id"), t.value(row, "phase")
	failed := func(what string) settled {
		if reason := t.value(row, "error"); reason != "" {
			what += ": " + reason
		}
		return settled{true, fmt.Errorf("move %s %s", id, what)}
	}
	switch phase {
	case "cleaned":
		return settled{done: true}
	case "soak", "cleaning":
		return settled{done: !cleaned}
	case "aborted":
		return failed("was aborted")
	case "reversed":
		return failed("was reversed")
	case "failed-verification":
		return failed("has found differences; decide with `shardctl reverse " + id + "` or `shardctl finish " + id + "`")
	}
	return settled{}
}

// waiter waits for moves.
type waiter struct {
	o      *options
	cmd    *cobra.Command
	ids    []string
	finish bool // finish each move as soon as it soaks

	asked map[string]bool // moves that were asked to finish
	last  table           // the last answer, with only these moves
}

const (
	waitEvery = 500 * time.Millisecond
	// waitPatience is how long the proxy may fail to answer: it may be restarting, or another one may take over its
	// address.
	waitPatience = time.Minute
)

// wait returns when all moves have settled, with the error of the first one that has failed.
func (w *waiter) wait(ctx context.Context) error {
	w.asked = make(map[string]bool)
	bar := newBar(w.cmd.ErrOrStderr())
	defer bar.close()
	heard := time.Now()
	for {
		t, err := w.o.query(w.cmd, form.Text(&form.ShowMoves{All: true}))
		switch {
		case ctx.Err() != nil:
			return errors.New("no longer waiting; the moves go on, `shardctl moves` shows them")
		case err == nil:
			heard = time.Now()
			w.last = t.where("id", w.ids)
			bar.show(&w.last)
			if done, err := w.checkSettled(); done {
				return err
			}
		case time.Since(heard) > waitPatience:
			return err
		}
		_ = sleep.For(ctx, waitEvery)
	}
}

// checkSettled reports whether all moves have settled, and finishes those that can be finished.
func (w *waiter) checkSettled() (done bool, first error) {
	done = true
	for row := range w.last.rows {
		s := settledOf(&w.last, row, w.finish)
		done = done && s.done
		first = cmp.Or(first, s.err)
		if id := w.last.value(row, "id"); w.finish && w.last.value(row, "phase") == "soak" && !w.asked[id] {
			move, _ := strconv.ParseInt(id, 10, 64) // the console always sends numbers
			_, err := w.o.query(w.cmd, form.Text(&form.Order{Order: "finish", Move: move}))
			w.asked[id] = err == nil // after an error the order is sent again if the move still soaks
		}
	}
	return done, first
}
