package define

import (
	"context"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
)

// followTriggers changes the functions of triggers that the statement has made.
func (s *change) followTriggers(ctx context.Context) error {
	if s.State().Hold != nil && s.applied.Renamed != nil { // shardctl table place replaces a table
		if err := s.changeFunctions(ctx, router.Refitted(s.own(), s.State().Env)); err != nil {
			return err
		}
	}
	return s.changeFunctions(ctx, router.Changed(s.planned(), s.own(), s.State().Env))
}

// refitTriggers rewrites trigger functions after a change of placement, which changes which of their statements need other shards.
func (s *change) refitTriggers(ctx context.Context) error {
	if err := s.changeFunctions(ctx, router.Refitted(s.own(), s.State().Env)); err != nil {
		return err
	}
	return s.deferAwaitedKeys(ctx)
}

func (s *change) changeFunctions(ctx context.Context, blocks []string) error {
	if len(blocks) == 0 {
		return nil
	}
	return s.ChangeFunctions(ctx, blocks)
}

// deferAwaitedKeys makes each router.AwaitedKey deferrable, if the role owns its table.
func (s *change) deferAwaitedKeys(ctx context.Context) error {
	for _, k := range router.UndeferrableKeys(s.own(), s.State().Env) {
		owned, err := s.QueryFirst(
			"SELECT pg_catalog.pg_has_role(relowner, 'USAGE') FROM pg_catalog.pg_class WHERE oid = " + regclasses([]*topology.Table{k.Table}))
		if err != nil {
			return err
		}
		if owned[0][0] != "t" {
			continue
		}
		if err := s.ChangeSchema(ctx, k.MakeDeferrable()); err != nil {
			return err
		}
		s.Notice(`shardproxy has made foreign key "` + k.Key.Name + `" DEFERRABLE, so that its check can wait for the writes of a BEFORE trigger`)
	}
	return nil
}

// guardTriggers returns the SQL that gives the triggers of a new reference table their condition: see router.GuardedTrigger.
// Those of a partitioned table stay, because to replace one would enable it for all partitions.
func (s *change) guardTriggers(t *topology.Table) (statements []string, err error) {
	if t.Partitioned || !slices.ContainsFunc(t.Fires, func(trigger topology.Trigger) bool { return !trigger.Guarded }) {
		return nil, nil
	}
	rows, err := s.QueryFirst(`SELECT pg_catalog.pg_get_triggerdef(t.oid) FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_proc p ON p.oid = t.tgfoid
		WHERE t.tgrelid = ` + regclasses([]*topology.Table{t}) +
		` AND t.tgconstraint = 0 AND t.tgenabled = 'O' AND pg_catalog.has_function_privilege(p.oid, 'EXECUTE')
		AND NOT pg_catalog.starts_with(p.pronamespace::pg_catalog.regnamespace::pg_catalog.text, 'shardproxy')`)
	for _, row := range rows {
		statements = append(statements, "CREATE OR REPLACE"+strings.TrimPrefix(router.GuardedTrigger(row[0], s.State().Env), "CREATE"))
	}
	return statements, err
}
