package session

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// revokedBytesMax bounds a table, with its partitions, child tables and referring tables, whose placement the proxy changes within a client's statement.
// Other clients of these tables wait meanwhile.
const revokedBytesMax = 32 << 20

// revokeChoice takes back placements that the proxy has chosen, if they are the reason why the router has refused a statement. Nothing of the statement may
// have been sent. The change is part of the statement's transaction.
// With revoked, the caller plans the statement again; with neither result, the refusal stands.
func (s *runner) revokeChoice(ctx context.Context, t *router.Template, sql string, failed error) (revoked bool, err error) {
	reason, _ := failed.(*router.Error)
	if !attempt.IsUnsupported(failed) || attempt.LooksUp(failed) || s.tx.Failed || s.params.Modes().ReadOnly {
		return false, nil
	}
	sql = strings.Clone(sql)
	snap, env := s.stmt.Snap, s.params.Env
	tables := s.cluster.Router.ToRevoke(snap, env, sql, router.Revocable(snap.Schema, env, t, sql))
	if tables == nil {
		return false, nil
	}
	s.reads.StayOnPrimaries()
	err = s.revokeAll(ctx, snap.Schema, tables)
	var e *wire.Error
	if errors.As(err, &e) && slices.Contains([]string{"0A", "23", "42", "55"}, e.Code[:2]) {
		explained := *reason
		explained.Detail = strings.TrimSpace(reason.Detail + " The proxy could not take back the placement that it has chosen: " + e.Message + ".")
		return false, &explained
	}
	s.stmt.Attempt.OnlyStatement, s.stmt.Entries = false, router.Entries{}
	return err == nil, err
}

// revokeAll gives tables their placements by the rules, if they are small.
func (s *runner) revokeAll(ctx context.Context, schema *topology.Schema, tables []*topology.Table) error {
	for _, table := range tables {
		small, err := s.valueOf(ctx, isSmallSQL(schema, table))
		if err != nil {
			return err
		}
		if small != "t" {
			return wire.Errorf(wire.CodeFeatureNotSupported, `"%s" and the tables that refer to it have more than %d MB`, table.Name, revokedBytesMax>>20)
		}
	}
	for _, table := range tables {
		_, err := s.answerOf(func() error {
			for ; ; s.beginAttempt() {
				if again, err := s.locate.Retry(ctx, s.revoke(ctx, table.TableName)); !again {
					return err
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// isSmallSQL returns the query that compares a table with revokedBytesMax.
func isSmallSQL(schema *topology.Schema, table *topology.Table) string {
	var sizes []string
	for _, t := range schema.Referring(schema.WithParts(table)) {
		if t.Schema != topology.IndexSchema {
			sizes = append(sizes, "pg_catalog.pg_table_size("+topology.Literal(t.SQL())+")")
		}
	}
	return fmt.Sprintf("SELECT %s <= %d", strings.Join(sizes, " + "), revokedBytesMax)
}

// revoke runs router.Revocation, unless another session has done so meanwhile.
func (s *runner) revoke(ctx context.Context, name topology.TableName) error {
	s.stmt.Snap = s.branches.Map.AdoptLatest()
	table := s.stmt.Snap.Schema.Tables[name]
	if table == nil || !s.stmt.Snap.Schema.Revocable(table) {
		return nil
	}
	if s.tx.TableHold == nil && s.stmt.Snap.Schema.Held != nil && !s.client.IgnoresHold { // only one transaction at a time changes placements
		return router.Held
	}
	if err := s.constraints.FindLateParents(ctx, false); err != nil { // deferred foreign keys are about to be checked
		return err
	}
	t, sql, err := router.Revocation(s.stmt.Snap, s.params.Env, table)
	if err != nil {
		return err
	}
	first := s.tx.TableHold == nil
	if err = s.run(ctx, &request{template: t, sql: sql}); err != nil && first && s.tx.TableHold.Preempted() {
		s.branches.Schema.EndTableHold()
		return router.Held
	}
	return err
}
