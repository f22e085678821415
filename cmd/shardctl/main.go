// Command shardctl shows the state of a cluster and changes its topology, through the admin console of any proxy. To
// create, export and import a cluster, it works on the catalog itself.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"shardproxy/internal/version"

	"github.com/spf13/cobra"
)

// The exit statuses.
const (
	exitOK    = 0
	exitError = 1 // the command could not be done
	exitUsage = 2 // the command line is wrong; nothing was tried
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // the first signal cancels the command, a second one ends the process at once
	os.Exit(run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// run runs the program and returns its exit status.
func run(ctx context.Context, args []string, in io.Reader, out, errOut io.Writer) int {
	root := newRootCommand()
	root.SetArgs(args)
	root.SetIn(in)
	root.SetOut(out)
	root.SetErr(errOut)
	err := root.ExecuteContext(ctx)
	var usage usageError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &usage):
		fmt.Fprintf(errOut, "shardctl: %s; see `%s --help`\n", oneLine(err), usage.command)
		return exitUsage
	}
	fmt.Fprintf(errOut, "shardctl: %s\n", oneLine(err))
	return exitError
}

// oneLine returns the text of an error without line breaks.
func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }

// options has the flags that all commands have.
type options struct {
	client
	printer
}

// client talks to the console of a proxy.
type client struct {
	dsn       string
	dsnBefore string // if the flag was given twice: shard add takes the last one for the new shard
}

// printer writes answers for people, or as JSON.
type printer struct{ json bool }

const defaultDSN = "postgres://app:app@127.0.0.1:6432/shardproxy" // the proxy of `shardproxy dev`

func newRootCommand() *cobra.Command {
	o := &options{}
	root := &cobra.Command{
		Use:   "shardctl",
		Short: "Look at a shardproxy cluster, change its topology, and operate its proxies",
		Long: `shardctl talks to the admin console of a proxy; any proxy of the cluster will do, but for what steers that one proxy: pause, resume,
reconnect, kill, reload, set and shutdown. Looking needs a user of admin.users or admin.stats_users in the proxy's
configuration, changing one of admin.users.

Create, export and import a cluster with the DSN of its catalog: init, export, import.

Exit status: 0 done, 1 not done (standard error says why, in one line), 2 the command line is wrong.`,
		Example: `  shardctl status
  shardctl --dsn postgres://dba@proxy-1:6432 shard add s5 10.0.0.5:5432/app 10.0.1.5:5432/app
  shardctl locate users 42
  shardctl nodes --json`,
		Version:       version.Text(),
		SilenceErrors: true, // run prints them
		SilenceUsage:  true,
		Args:          subcommandNeeded,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error { return usageError{cmd.CommandPath(), err} })
	f := root.PersistentFlags()
	f.Func("dsn", "`DSN` of a proxy; its database does not matter (default $SHARDCTL_DSN or "+defaultDSN+")", func(dsn string) error {
		o.dsnBefore, o.dsn = o.dsn, dsn
		return nil
	})
	f.BoolVar(&o.json, "json", false, "print JSON: a list of objects")
	root.AddCommand(o.statusCommand(), o.locateCommand(), o.doctorCommand(), o.schemaCommand(), o.lintCommand(), o.adviseCommand(), o.adoptCommand())
	root.AddCommand(o.showCommands()...)
	root.AddCommand(o.operateCommands()...)
	root.AddCommand(o.shardCommand(), o.nodeCommand(), o.tableCommand())
	root.AddCommand(o.scheduleCommands()...)
	root.AddCommand(o.movesCommand(), o.verifyCommand(), o.restorePointCommand())
	for _, cmd := range o.topOrders() {
		cmd.Hidden = true // the help of moves has them
		root.AddCommand(cmd)
	}
	root.AddCommand(o.fenceCommand(), o.uniqueCommand(), o.upgradeCommand(), o.streamsCommand())
	root.AddCommand(o.gossipCommand())
	root.AddCommand(o.initCommand(), o.importCommand(), exportCommand())
	groupCommands(root)
	return root
}

// group returns a command that only has subcommands.
func group(use, short string, commands ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: subcommandNeeded, RunE: func(cmd *cobra.Command, _ []string) error {
		return usageError{cmd.CommandPath(), errors.New("a command is missing behind " + cmd.CommandPath())}
	}}
	cmd.AddCommand(commands...)
	return cmd
}

// usageError is the error for a wrong command line.
type usageError struct {
	command string
	error
}

func (e usageError) Unwrap() error { return e.error }

// between checks the number of arguments. The command's Use names them in the error.
func between(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) >= least && len(args) <= most {
			return nil
		}
		return usageError{cmd.CommandPath(), fmt.Errorf("the form is `%s`", cmd.UseLine())}
	}
}

// anyNumber is the maximum for a command that takes any number of arguments.
const anyNumber = 1 << 20

// subcommandNeeded returns an error for an unknown subcommand.
func subcommandNeeded(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	message := fmt.Sprintf("there is no command %q", args[0])
	cmd.SuggestionsMinimumDistance = 2 // edit distance
	if like := cmd.SuggestionsFor(args[0]); len(like) > 0 {
		message += "; did you mean " + strings.Join(like, " or ") + "?"
	}
	return usageError{cmd.CommandPath(), errors.New(message)}
}
