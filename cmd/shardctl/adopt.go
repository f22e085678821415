package main

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"shardproxy/admin/form"
	"shardproxy/operate/adopt"
	"shardproxy/operate/advice"
	"shardproxy/topology"
)

// adoptFlags has the flags of adopt.
type adoptFlags struct {
	adopt.Config
	choiceFlags
	to        []string
	file      string
	yes, undo bool
}

func (o *options) adoptCommand() *cobra.Command {
	var a adoptFlags
	cmd := &cobra.Command{
		Use: "adopt DSN [--to SERVER]... [--yes | --undo]", Short: "From one running PostgreSQL to several shards, and back",
		Long: `DSN is the database of the application, with the role that owns its tables. Each SERVER is host[:port][/database] of a further shard.

Without --yes nothing is changed, and no proxy is needed. The command says where the rows of each table would be and why, the gain
that the statements of pg_stat_statements would have, what would be refused or bound the gain, and what the servers lack. The schema
suggests the places, and the statements improve them as in shardctl advise.

With --yes it takes the steps, while clients work. It stops where you must act: run SQL as a superuser, start the proxy, point the
application at it, restart PostgreSQL. Repeat the same command then, or after an interruption: it goes on with what is missing.

--undo brings all rows back to the server of DSN, and removes all that shardproxy has made there. See docs/start/adopt.md.

Exit status: 0 done; 1 not done, or the next step is yours.`,
		Example: `  shardctl adopt postgres://app:secret@db1/app --shards 8
  shardctl adopt postgres://app:secret@db1/app --to db2 --to db3 --yes
  shardctl adopt postgres://app:secret@db1/app --undo`,
		Args: between(1, 1), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) error { return o.adopt(cmd, &a, args[0]) },
	}
	f := cmd.Flags()
	f.StringSliceVar(&a.to, "to", nil, "server of a further shard")
	f.BoolVar(&a.yes, "yes", false, "take the steps")
	f.BoolVar(&a.undo, "undo", false, "go back to one plain server")
	f.IntVar(&a.Shards, "shards", 0, "number of shards for the advice (default one more than --to, or 3)")
	f.StringVar(&a.file, "file", "", "log or SQL for the advice, in place of pg_stat_statements")
	f.StringVar(&a.ProxyFile, "config", "/etc/shardproxy/shardproxy.toml", "where the configuration of the proxy is written")
	f.StringVar(&a.Listen, "listen", "127.0.0.1:6432", "address of the proxy in that configuration")
	f.StringVar(&a.Catalog, "catalog", "", "DSN of the catalog's database (default $SHARDCTL_CATALOG, or DATABASE_shardproxy on the server of DSN)")
	f.BoolVar(&a.ClientsMoved, "clients-moved", false, "go on though the database has sessions that the proxy does not know")
	a.choiceFlags.add(cmd)
	cmd.MarkFlagsMutuallyExclusive("yes", "undo", "shards")
	return cmd
}

func (o *options) adopt(cmd *cobra.Command, a *adoptFlags, dsn string) error {
	if err := a.read(dsn); err != nil {
		return usageError{cmd.CommandPath(), err}
	}
	o.dsn = cmp.Or(o.dsn, a.ProxyDSN()) // not $SHARDCTL_DSN, which may be that of another cluster
	a.Shardctl, a.Actor, a.Out = ownCommands{o, cmd}, actor(), cmd.OutOrStdout()
	a.Statements = sync.OnceValues(func() ([]advice.Statement, error) { return a.statements(cmd, dsn) })
	ctx := cmd.Context()
	adoption, err := adopt.Open(ctx, a.Config)
	if err != nil {
		return explain("the server", a.From, err)
	}
	defer adoption.Close(ctx)
	switch {
	case a.undo:
		return adoption.Undo(ctx)
	case a.yes:
		return adoption.Run(ctx)
	}
	if err := adoption.Advise(ctx); err != nil {
		return err
	}
	fmt.Fprintln(a.Out, "\nNothing was changed. To begin, name each new server by --to, and add --yes.")
	return nil
}

// statements reads the statements of the application.
func (a *adoptFlags) statements(cmd *cobra.Command, dsn string) (_ []advice.Statement, err error) {
	w := &workload{forms: map[string]*usage{}}
	if a.file != "" {
		err = w.readFile(cmd.InOrStdin(), a.file)
	} else if err = w.readServer(cmd.Context(), dsn); errors.Is(err, errNoStatements) {
		fmt.Fprintf(a.Out, "Only schema and sizes count here, because %v.\n\n", err)
		err = nil
	}
	return w.statements(), err
}

// read fills Config from the flags.
func (a *adoptFlags) read(dsn string) (err error) {
	if a.From, err = pgconn.ParseConfig(dsn); err != nil {
		return err // pgconn hides the password in the error
	}
	a.From.Database, a.Catalog = cmp.Or(a.From.Database, a.From.User), cmp.Or(a.Catalog, os.Getenv("SHARDCTL_CATALOG"))
	if a.From.ConnectTimeout == 0 || a.From.ConnectTimeout > commandTimeout {
		a.From.ConnectTimeout = connectTimeout
	}
	if _, _, err := net.SplitHostPort(a.Listen); err != nil {
		return fmt.Errorf("--listen: %w", err)
	}
	for _, to := range a.to {
		u, err := url.Parse("//" + to)
		if err != nil || u.Hostname() == "" || u.User != nil || strings.Contains(to, "://") {
			return errors.New("--to takes host[:port][/database]")
		}
		port, _ := strconv.Atoi(cmp.Or(u.Port(), "5432")) // Parse has checked it
		a.To = append(a.To, topology.Node{Host: u.Hostname(), Port: port, Database: cmp.Or(strings.TrimPrefix(u.Path, "/"), a.From.Database)})
	}
	a.Shards = cmp.Or(a.Shards, 1+cmp.Or(len(a.To), 2))
	if err := checkShards(a.Shards); err != nil {
		return err
	}
	a.Choice, err = a.choice()
	return err
}

func checkShards(n int) error {
	if n < 2 || n > 10_000 {
		return errors.New("--shards takes a number from 2 to 10000")
	}
	return nil
}

// choiceFlags are the flags that say where the rows of tables are to be.
type choiceFlags struct {
	owner                          string
	key, parent, reference, single []string
}

func (c *choiceFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&c.owner, "owner", "", "the table to whose rows the others belong (default: the schema decides)")
	f.StringArrayVar(&c.key, "key", nil, "TABLE.COLUMN: shard this table by this column")
	f.StringArrayVar(&c.parent, "parent", nil, "TABLE.COLUMN: its rows live with those to which the column refers")
	f.StringArrayVar(&c.reference, "reference", nil, "TABLE: a full copy on every shard")
	f.StringArrayVar(&c.single, "single", nil, "TABLE: all rows on the first shard")
}

func (c *choiceFlags) choice() (choice advice.Choice, failed error) {
	choice.Places = map[topology.TableName]topology.Placement{}
	if c.owner != "" {
		choice.Owner, failed = topology.ParseTableName(c.owner, "public")
	}
	note := func(name topology.TableName, place topology.Placement, err error) {
		if _, twice := choice.Places[name]; twice && err == nil {
			err = fmt.Errorf("%v is given two places", name)
		}
		choice.Places[name], failed = place, cmp.Or(failed, err)
	}
	for _, arg := range c.key {
		name, column, err := topology.ParseColumnName(arg, "public")
		note(name, topology.Placement{Key: column}, err)
	}
	for _, arg := range c.parent {
		name, column, err := topology.ParseColumnName(arg, "public")
		note(name, topology.Placement{Parent: column}, err)
	}
	for _, arg := range c.reference {
		name, err := topology.ParseTableName(arg, "public")
		note(name, topology.Placement{}, err)
	}
	for _, arg := range c.single {
		name, err := topology.ParseTableName(arg, "public")
		note(name, topology.Placement{Key: topology.SingleKey}, err)
	}
	return choice, failed
}

// ownCommands lets package adopt use the other commands of this program.
type ownCommands struct {
	o   *options
	cmd *cobra.Command
}

func (c ownCommands) Run(args ...string) error {
	root := newRootCommand()
	root.SetArgs(append(args, "--dsn", c.o.dsn))
	root.SetOut(c.cmd.OutOrStdout())
	root.SetErr(c.cmd.ErrOrStderr())
	return root.ExecuteContext(c.cmd.Context())
}

func (c ownCommands) Column(sql, column string) (values []string, _ error) {
	t, err := c.o.query(c.cmd, sql)
	if err != nil {
		return nil, err
	}
	for i := range t.rows {
		values = append(values, t.value(i, column))
	}
	return values, nil
}

func (c ownCommands) FinishMoves() error {
	ids, err := c.Column(form.Text(&form.ShowMoves{}), "id")
	if len(ids) == 0 {
		return err
	}
	fmt.Fprintf(c.cmd.OutOrStdout(), "\n* Moves that have begun before come to their end: %s\n", strings.Join(ids, ", "))
	return (&waiter{o: c.o, cmd: c.cmd, ids: ids, finish: true}).wait(c.cmd.Context())
}
