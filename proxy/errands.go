package proxy

import (
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"shardproxy/backend"
	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/wire"
)

// What the function of a trigger does for rows of other shards, it gives the proxy as errands: see router/errand.go. They run behind the statement that has
// fired the trigger, in the order in which they were told, and before the client hears of success.

// errand is the text of such a statement, and how many errands have led to it.
type errand struct {
	told  []byte
	depth int
}

// errandsMax is how many errands may lead to each other. PostgreSQL stops such a circle where its stack is full.
const errandsMax = 1000

// changeTriggers has all shards change the functions of triggers that a statement fires, and plans the statement again.
func (s *planner) changeTriggers(ctx context.Context, t *router.Template, sql string) (*router.Template, error) {
	sql = strings.Clone(sql)
	for range 3 { // somebody may replace them meanwhile
		if err := s.changeFunctions(ctx, t.Errands); err != nil {
			return nil, err
		}
		s.stmt.snap = s.adoptLatestMap()
		var err error
		if t, err = s.cluster.router.Template(s.stmt.snap, s.parameters.env, sql, &s.scratch); err != nil || len(t.Errands) == 0 {
			return t, err
		}
	}
	return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "the function of a trigger changes all the time").WithHint("Run the statement again.")
}

// changeFunctions runs blocks of router.Template.Errands on all shards.
func (s *planner) changeFunctions(ctx context.Context, blocks []string) error {
	if s.tx.own != nil { // others do not see these functions yet
		return s.control.changeOwn(ctx, blocks)
	}
	snap := s.cluster.Snapshot()
	for i := range slices.Backward(snap.Shards) { // the first one last: what is known of the schema is what it has
		err := s.cluster.service.On(ctx, &snap.Shards[i], func(c *backend.Conn) error {
			_, err := c.Rows(ctx, "SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('shardproxy errands', 0));"+doAll(blocks))
			return err
		})
		if err != nil {
			return wire.Errorf(wire.CodeObjectNotInPrerequisite, "a trigger needs other shards, and its function cannot be changed for that: %v", err).
				WithHint("cluster.service_user must own the function, be a member of the role that owns it, or be a superuser.")
		}
	}
	return s.cluster.schema.reload(ctx)
}

func doAll(blocks []string) string {
	list := make([]string, len(blocks))
	for i, block := range blocks {
		list[i] = "DO " + quote(block)
	}
	return strings.Join(list, ";")
}

// changeOwn does that within the transaction, which has changed the schema.
func (s *control) changeOwn(ctx context.Context, blocks []string) error {
	for _, l := range s.lanes {
		if l.begun {
			l.query(doAll(blocks), queryHidden)
		}
	}
	if err := s.answers.receiveAll(); err != nil {
		return err
	}
	return s.readOwn(ctx, &topology.Schema{}, false)
}

// followTriggers changes the functions of triggers that the statement has made.
func (s *settler) followTriggers(ctx context.Context) error {
	blocks := router.Changed(s.stmt.snap.Schema, s.tx.own.Schema, s.parameters.env)
	if len(blocks) == 0 {
		return nil
	}
	return s.control.changeOwn(ctx, blocks)
}

// takeErrands takes the errands, and what new rows have met, out of what a lane has told: list[from:].
func (s *settler) takeErrands(list []globalindex.EntryChange, from int, l *lane) []globalindex.EntryChange {
	rest := list[:from]
	for _, e := range list[from:] {
		level, ours := strings.CutPrefix(e.Entries, topology.ErrandPrefix)
		switch {
		case !ours:
			if !s.stmt.met.take(l.shard, &e) {
				rest = append(rest, e)
			}
		case level == "ROW":
			s.stmt.errands = append(s.stmt.errands, errand{told: e.Entry, depth: s.stmt.depth})
		case s.stmt.once == nil || s.stmt.once == l: // a trigger FOR EACH STATEMENT fires on each shard of the statement
			s.stmt.once = l
			s.stmt.errands = append(s.stmt.errands, errand{told: e.Entry, depth: s.stmt.depth})
		}
	}
	return rest
}

// runErrand runs one errand, within the statement's transaction. What it changes is settled before the next one.
func (s *settler) runErrand(ctx context.Context, e errand) error {
	if e.depth > errandsMax {
		return wire.Errorf(wire.CodeStatementTooComplex, "stack depth limit exceeded").WithHint("Triggers fire each other without end.")
	}
	s.stmt.once, s.stmt.entries, s.stmt.depth = nil, router.Entries{}, e.depth+1
	s.stmt.tells = true
	lent, borrows := s.stmt.lent, s.stmt.borrows
	s.stmt.lent = nil
	defer func() { s.stmt.tells, s.stmt.lent, s.stmt.borrows = false, lent, borrows }()
	return s.errand(ctx, e.told)
}

// errand runs the statement of an errand.
func (s *writer) errand(ctx context.Context, told []byte) error {
	if s.parameters.foreign {
		text, err := hex.AppendDecode(nil, told)
		if err != nil {
			return err
		}
		if told = text; !shardkey.IsASCII(told) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger has given a text to other shards that the client's encoding may not have").
				WithHint("SET client_encoding = 'UTF8'")
		}
	}
	sql := router.ErrandText(told)
	if sql == "" {
		return wire.Errorf("22004", "query string argument of EXECUTE is null")
	}
	t, err := s.cluster.router.Template(s.stmt.snap, s.parameters.env, sql, new(router.Scratch))
	if err == nil && len(t.Errands) > 0 {
		if err = s.planner.changeFunctions(ctx, t.Errands); err == nil && s.tx.own == nil {
			s.stmt.snap = s.stmt.snap.WithSchema(s.cluster.Snapshot().Schema)
		}
	}
	switch {
	case err != nil:
		return err
	case t.Schema || t.Kind == router.AllBare || t.Kind >= router.Copy && t.Kind != router.Notify:
		return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger can run only SELECT, INSERT, UPDATE, DELETE, MERGE and NOTIFY on other shards")
	}
	if t.Draws != nil {
		if sql, _, err = s.sequences.fill(ctx, t.Draws, sql); err != nil {
			return err
		}
	}
	bound := &boundPortal{statement: &backend.Statement{SQL: sql}}
	if bound.message, err = wire.ParseBind(append([]byte{0, 0}, bindNothing...)); err != nil {
		return err
	}
	bounds := s.quota.pullBounds()
	if _, err = s.writeInto(ctx, bound, &pulledRows{gives: "rows of a trigger's statement", bounds: &bounds}); err != nil {
		return err
	}
	return s.several.endOwn(ctx, nil)
}
