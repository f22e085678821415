package session

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/wire"
)

// computePolicyValues computes the values that the policies of a statement need. Each shard gets them in the transaction, so the statement then has one.
func (s *runner) computePolicyValues(ctx context.Context, t *router.Template) error {
	if s.stmt.History.Retries.Valued {
		return nil
	}
	if t.Kind == router.Cursor { // its query may not have begun to run
		if s.tx.PolicyValues = s.tx.Cursors[t.Utility.Name].PolicyValues; s.names.portals[t.Utility.Name] != nil {
			s.tx.PolicyValues = s.names.portals[t.Utility.Name].policyValues
		}
		return nil
	}
	if s.tx.PolicyValues = nil; len(t.Effects.PolicyValues) == 0 || !t.TakesSnapshot() {
		return nil
	}
	routes := s.client.Routes
	s.reads.StayOnPrimaries()
	applied, err := s.fanout.AskOn(ctx, s.branches.Home.AnyShardFor(t), t.AppliedPolicies())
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
		if values["role"], values[v.Name] = applied[0][0], bySQL[v.SQL]; bySQL[v.SQL] == sequence.Null {
			values[v.Name] = nil
		}
	}
	if s.stmt.History.Retries.Valued = true; len(values) == 0 {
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
	bind, err := (&wire.Bind{}).With(nil, nil, s.branches.Caller().PolicyValues(text), lane.PlainResult)
	if s.tx.PolicyValues, s.stmt.Attempt.OnlyStatement = (*branch.PolicyValues)(&bind), false; err == nil && s.client.Routes.Snap.Epoch != routes.Snap.Epoch {
		return &attempt.StaleError{Ours: routes.Snap.Epoch, Early: true}
	}
	return err
}

func (s *runner) policyValue(ctx context.Context, v router.PolicyValue) (string, error) {
	if s.stmt.Nesting >= depthMax {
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
