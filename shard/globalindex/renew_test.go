package globalindex

import (
	"context"
	"strings"
	"testing"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// newRenewable returns a cluster with one global index.
func newRenewable(t *testing.T) (*cluster, Index) {
	t.Helper()
	c := newCluster(t, "CREATE TABLE users (id bigint PRIMARY KEY, email text UNIQUE)")
	return c, c.only(c.Build(t.Context(), Every)).Index
}

// renewBeside runs RenewShard on s1. Another session runs sql before the n-th query that contains text.
func (c *cluster) renewBeside(text string, n int, sql string) {
	c.Helper()
	err := c.OnShard(c.Context(), "s1", func(query inspect.Query) error {
		return RenewShard(c.Context(), func(ctx context.Context, next string) ([][]string, error) {
			if strings.Contains(next, text) {
				if n--; n == 0 {
					c.run("s1", sql)
				}
			}
			return query(ctx, next)
		}, topology.DefaultKeyRules)
	})
	if err != nil || n > 0 {
		c.Fatalf("RenewShard = %v with %d queries too few, want no error and none", err, n)
	}
}

const triggersOfUsers = "SELECT count(*) FROM pg_trigger WHERE tgrelid = 'users'::regclass"

func TestRenewKeepsAnIndexIncomplete(t *testing.T) {
	c, x := newRenewable(t)
	want := c.run("s2", triggersOfUsers)[0][0]
	c.run("s2", x.comment(topology.EntriesFilling)+"; "+Disarm(x.Entries()))
	if err := c.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	got := c.run("s2", "SELECT ("+triggersOfUsers+"), obj_description('shardproxy_index.users_email_key'::regclass)")[0]
	if got[0] != want || !strings.HasPrefix(got[1], topology.EntriesFilling) {
		t.Errorf("triggers and comment = %q, want %s triggers and incomplete entries", got, want)
	}
}

func TestRenewBringsNoRemovedEntriesBack(t *testing.T) {
	c, x := newRenewable(t)
	c.renewBeside("SHARE ROW EXCLUSIVE", 1, Remove(x.Entries()))
	if got := c.run("s1", "SELECT to_regclass('shardproxy_index.users_email_key')")[0][0]; got != "" {
		t.Errorf("the table of entries = %q, want none", got)
	}
}

func TestRenewAwaitsOpenSchemaChanges(t *testing.T) {
	c, x := newRenewable(t)
	want := c.run("s1", triggersOfUsers)[0][0]
	c.run("s1", Remove(x.Entries()))
	c.run("s1", "BEGIN; "+x.Make(false))
	c.renewBeside(schemaChangesSQL, 3, "COMMIT")
	if got := c.run("s1", triggersOfUsers)[0][0]; got != want {
		t.Errorf("the table has %s triggers, want %s", got, want)
	}
}

func TestInstallWaitsForNoWriter(t *testing.T) {
	c, _ := newRenewable(t)
	c.run("s1", "BEGIN; SELECT FROM shardproxy.role_key; LOCK users IN ROW EXCLUSIVE MODE")
	if err := c.InstallFunctions(t.Context()); err != nil {
		t.Errorf("InstallFunctions beside an open transaction = %v, want no error", err)
	}
}
