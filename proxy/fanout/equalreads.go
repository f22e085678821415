package fanout

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A write of reference tables that every shard runs keeps the copies equal only if all shards read the same rows (router.Routing.Reads).
//
//	READ COMMITTED                    the tables are locked against writers
//	the same, without that privilege  their digests must be equal on all shards, before the write and behind it
//	the same, without all its rows    the service user computes these digests, as for a SECURITY DEFINER function
//	a snapshot for the transaction    their digests must be equal on all shards

// WithEqualReads calls write, which runs a statement on the shards and returns its command tag.
func (s *Sender) WithEqualReads(ctx context.Context, reads []router.TableRead, fragments []execute.Fragment, write func() (string, error)) (string, error) {
	if len(reads) == 0 || len(fragments) == 1 {
		return write()
	}
	shards := ShardsOf(fragments)
	before, after, err := s.lockReads(ctx, reads, shards)
	if err != nil {
		return "", err
	}
	digests := map[*topology.Table]string{}
	if err := s.compareDigests(ctx, before, shards, digests); err != nil {
		return "", err
	}
	given := s.out.Position()
	tag, err := write()
	if err != nil {
		return "", err
	}
	for _, read := range after {
		if read.Written && !read.hidden {
			delete(digests, read.Table)
		}
	}
	return tag, s.stmt.Withhold(given, s.compareDigests(ctx, after, shards, digests))
}

// comparedRead is a table whose digests are compared.
type comparedRead struct {
	router.TableRead
	hidden bool // the role may not read it
}

// lockReads locks the tables for which that is enough. It returns the others, whose digests are to be compared before the write and after it.
func (s *Sender) lockReads(ctx context.Context, reads []router.TableRead, shards []topology.ShardID) (before, after []comparedRead, err error) {
	ask := "SELECT pg_catalog.current_setting('transaction_isolation') IN ('read committed', 'read uncommitted')"
	for _, read := range reads {
		ask += fmt.Sprintf(", "+rightsSQL, topology.Literal(read.Table.Schema), topology.Literal(read.Table.Name))
	}
	rows, err := s.runOnEach(ctx, shards[:1], ask)
	if err != nil {
		return nil, nil, err
	}
	committed := rows[0][0] == "t"
	var locks []string
	for i, read := range reads {
		switch rights := rows[0][1+i]; {
		case committed && strings.Contains(rights, "lock") && read.Written: // with SHARE, two such statements would wait for each other
			locks = append(locks, "LOCK TABLE "+read.Table.SQL()+" IN SHARE ROW EXCLUSIVE MODE")
		case committed && strings.Contains(rights, "lock"):
			locks = append(locks, "LOCK TABLE "+read.Table.SQL()+" IN SHARE MODE")
		case strings.Contains(rights, "read"):
			before = append(before, comparedRead{TableRead: read})
		case committed:
			before = append(before, comparedRead{TableRead: read, hidden: true})
		}
	}
	for _, lock := range locks {
		for _, some := range [][]topology.ShardID{shards[:1], shards[1:]} { // the first shard puts all writers in one order
			if _, err := s.runOnEach(ctx, some, lock); err != nil {
				return nil, nil, err
			}
		}
	}
	if committed {
		after = before
	}
	return before, after, nil
}

// rightsSQL tells whether the role may "lock" and "read" a table, which is given by its schema and its name.
const rightsSQL = `(SELECT pg_catalog.concat(CASE WHEN pg_catalog.has_table_privilege(c.oid, 'UPDATE, DELETE, TRUNCATE') THEN 'lock' END,
	CASE WHEN pg_catalog.has_table_privilege(c.oid, 'SELECT') AND NOT pg_catalog.row_security_active(c.oid) THEN 'read' END)
	FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname = %s AND c.relname = %s AND pg_catalog.has_schema_privilege(n.oid, 'USAGE'))`

// compareDigests returns 40001 unless each table has the same digest on all shards, and in known if it is there. It adds the digests to known.
func (s *Sender) compareDigests(ctx context.Context, reads []comparedRead, shards []topology.ShardID, known map[*topology.Table]string) error {
	for _, read := range reads {
		table, ask := read.Table, s.runOnEach
		if read.hidden {
			ask = s.askAsService
		}
		rows, err := ask(ctx, shards, "SELECT COALESCE(pg_catalog.sum(pg_catalog.hashtextextended(ROW(t.*)::pg_catalog.text, 0)), 0) FROM "+table.SQL()+" AS t")
		if err != nil {
			return err
		}
		if known[table] == "" && len(rows) > 0 {
			known[table] = rows[0][0]
		}
		if slices.ContainsFunc(rows, func(row []string) bool { return row[0] != known[table] }) {
			return wire.Errorf(wire.CodeSerializationFailure, "could not serialize access due to concurrent update of reference table \"%s\"", table.Name).
				WithHint("Run the transaction again.")
		}
	}
	return nil
}

// askAsService is runOnEach for a query of the service user, which sees committed rows. It leaves out a shard on which a table is locked exclusively:
// this transaction may hold that lock.
func (s *Sender) askAsService(ctx context.Context, shards []topology.ShardID, sql string) (rows [][]string, err error) {
	for _, shard := range shards {
		err := s.cluster.Service.On(ctx, &s.client.Routes.Snap.Shards[shard], func(c *backend.Conn) error {
			some, err := c.Rows(ctx, "SET LOCAL lock_timeout = '100ms'; SET LOCAL row_security = off; "+sql)
			rows = append(rows, some...)
			return err
		})
		switch e, ok := errors.AsType[*wire.Error](err); {
		case err == nil, ok && e.Code == wire.CodeLockNotAvailable:
		case ok && e.Code == wire.CodeInsufficientPrivilege:
			return nil, wire.Errorf(wire.CodeFeatureNotSupported, "the proxy cannot check that all shards read the same rows of a reference table").
				WithDetail("%s", e.Message).WithHint("Let the service user read that table, or make single tables of the statement's tables.")
		default:
			return nil, err
		}
	}
	return rows, nil
}

// runOnEach runs SQL on some shards at the same time, and returns the rows of all.
func (s *Sender) runOnEach(ctx context.Context, shards []topology.ShardID, sql string) (rows [][]string, err error) {
	var branches []*branch.Branch
	for _, shard := range shards {
		b, err := s.branches.Use(ctx, shard)
		if err != nil {
			return nil, s.Abandon(branches, err)
		}
		branches, b.Rows = append(branches, b), nil
		b.Execute(sql)
		if err := s.PushOwn(b); err != nil {
			return nil, s.Abandon(branches, err)
		}
	}
	for i, b := range branches {
		if err := b.Receive(); err != nil {
			return nil, s.Abandon(branches[i+1:], err)
		}
		rows = append(rows, b.Rows...)
	}
	return rows, nil
}
