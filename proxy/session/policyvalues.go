package session

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// policyValues is the router.PolicyValues of one execution, as the rest of a Bind for globalindex.SetPolicyValues.
type policyValues []byte

// computePolicyValues computes the values that the policies of a statement need. Each shard gets them in the transaction, so the statement then has one.
func (s *runner) computePolicyValues(ctx context.Context, t *router.Template) error {
	if s.stmt.history.refusals.valued {
		return nil
	}
	if t.Kind == router.Cursor { // its query may not have begun to run
		if s.tx.policyValues = s.tx.cursorValues[t.Utility.Name]; s.names.portals[t.Utility.Name] != nil {
			s.tx.policyValues = s.names.portals[t.Utility.Name].policyValues
		}
		return nil
	}
	if s.tx.policyValues = nil; len(t.Effects.PolicyValues) == 0 || !t.TakesSnapshot() {
		return nil
	}
	routes := s.routes
	s.reads.now, s.reads.asked = topology.ReadMode{}, -1
	applied, err := s.sequences.askOn(ctx, s.backends.anyShardFor(t), t.AppliedPolicies())
	if err != nil {
		return err
	}
	values, bySQL := map[string]any{}, map[string]string{}
	for _, v := range t.Effects.PolicyValues {
		if !slices.ContainsFunc(applied, func(row []string) bool { return strings.Contains(row[1], v.Name) }) {
			continue
		}
		if _, known := bySQL[v.SQL]; !known {
			if bySQL[v.SQL], err = s.policyValue(ctx, v); err != nil {
				return err
			}
		}
		if values["role"], values[v.Name] = applied[0][0], bySQL[v.SQL]; bySQL[v.SQL] == drawnNull {
			values[v.Name] = nil
		}
	}
	if s.stmt.history.refusals.valued = true; len(values) == 0 {
		return nil
	}
	if t.State.WithHold && !s.tx.Implicit { // COMMIT would run its query with the values of a later statement
		return wire.Errorf(wire.CodeFeatureNotSupported,
			"a cursor WITH HOLD in a transaction block cannot read a table whose policy needs rows of other shards").
			WithHint("Declare it outside of the block, or without HOLD.")
	}
	text, err := json.Marshal(values)
	if err != nil {
		return err
	}
	bind, err := (&wire.Bind{}).With(nil, nil, s.answers.caller().PolicyValues(text), plainResult)
	if s.tx.policyValues, s.stmt.attempt.onlyStatement = (*policyValues)(&bind), false; err == nil && s.routes.Snap.Epoch != routes.Snap.Epoch {
		return &staleError{ours: routes.Snap.Epoch, early: true}
	}
	return err
}

func (s *runner) policyValue(ctx context.Context, v router.PolicyValue) (string, error) {
	if s.stmt.nesting >= depthMax {
		return "", wire.Errorf("42P17", `infinite recursion detected in policy for relation "%s"`, v.Table.Name)
	}
	value, err := s.valueOf(ctx, v.SQL)
	if e, ok := err.(*wire.Error); ok {
		if e.Code == wire.CodeInsufficientPrivilege && e.Position > 0 { // a stored policy needs no privilege to find its names
			return "", wire.Errorf(wire.CodeFeatureNotSupported, `a policy of table "%s" needs rows of other shards: %s`, v.Table.Name, e.Message).
				WithHint("Grant the role USAGE on that schema.")
		}
		e.Position = 0
	}
	return value, err
}

// givePolicyValues gives a lane in a transaction the values of the current statement, or takes older ones away. A deferred statement has none.
func (s *backends) givePolicyValues(l *lane) {
	want := s.tx.policyValues
	if s.stmt.triggers.depth > 0 {
		want = nil
	}
	if l.policyValues == want || s.tx.Failed {
		return
	}
	if l.policyValues = want; want == nil {
		l.execute(globalindex.ClearPolicyValues)
	} else {
		s.answers.askBehind(l, &backend.Statement{SQL: globalindex.SetPolicyValues}, *want, executeHidden)
	}
}
