package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runAll runs the statements of one simple Query. They are one transaction, unless the client has opened one.
func (s *runner) runAll(ctx context.Context, sql string) error {
	s.planner.spans = sqltext.Split(sql, s.parameters.env.StdStrings, s.planner.spans[:0])
	switch len(s.planner.spans) {
	case 0:
		s.out.SetAppended(wire.AppendEmpty(s.out.Append(), 'I'))
		return nil
	case 1:
		return s.runText(ctx, sql[s.planner.spans[0].Start:s.planner.spans[0].End])
	}
	s.reads.asked = -1
	spans := slices.Clone(s.planner.spans)
	sql = strings.Clone(sql) // sql aliases the client's buffer, which COPY reads into
	if err := s.grammatical(ctx, sql, spans); err != nil {
		return err
	}
	for again := !s.tx.Open; again; {
		shard, write, ok := s.together(sql, spans)
		if !ok {
			s.ran.Reset() // each statement is counted when it runs
			break
		}
		s.stmt.attempt.onlyStatement = true
		if again, err := s.planner.retry(ctx, s.several.runOn(ctx, shard, sql, write)); !again {
			return err
		}
		if err := s.grammatical(ctx, sql, spans); err != nil { // planned by the later map
			return err
		}
	}
	for i, span := range spans {
		if !s.tx.Open {
			if i == len(spans)-1 {
				return s.runText(ctx, span.InPlace(sql))
			}
			s.tx.begin("BEGIN", s.parameters.settings)
			s.tx.Implicit = true
		}
		if err := s.runText(ctx, span.InPlace(sql)); err != nil {
			if err = s.planner.reportError(err); err != nil {
				return err
			}
			if s.tx.Implicit {
				return s.control.rollback()
			}
			return nil
		}
	}
	return s.several.endImplicit(ctx)
}

// grammatical returns an error if any statement of the text has a syntax error. As in PostgreSQL, none of them is run then.
func (s *runner) grammatical(ctx context.Context, sql string, spans []router.Span) error {
	for _, span := range spans {
		s.stmt.snap = s.planner.adoptLatestMap()
		t, err := s.planner.planOnly(sql[span.Start:span.End])
		if err != nil {
			return err
		}
		if t.Kind != router.Syntax || len(t.Refusal.Unknown) > 0 {
			continue
		}
		if err := s.planner.parseOnly(ctx, sql); !isManyCommands(err) {
			return err
		}
	}
	return nil
}

// isManyCommands reports whether a shard refused to prepare a text only because it has several statements.
func isManyCommands(err error) bool {
	e, ok := err.(*serverError)
	return ok && e.Code == wire.CodeSyntaxError && e.Position == 0
}

// together reports whether one shard can run all statements of a text without the proxy's help. It then gets the text in one
// message, and PostgreSQL's own rules for several statements apply.
func (s *runner) together(sql string, spans []router.Span) (shard topology.ShardID, write, ok bool) {
	shard = unbound
	s.stmt.args.Keys.Reset()
	templates := make([]*router.Template, 0, 8)
	for _, span := range spans {
		text := sql[span.Start:span.End]
		t, err := s.planner.planOnly(text)
		if err != nil || len(t.Refusal.Unknown) > 0 || t.Traits.Single || t.State.Changes() || t.State.Residue != nil || t.Refusal.Unbound != "" ||
			t.Traits.Schema || len(t.Effects.Reservations)+len(t.Effects.PolicyValues) > 0 || s.reports(t) || t.Relocates() || s.planner.heldTables(t) != nil {
			return 0, false, false
		}
		switch t.Kind {
		case router.Any, router.Show:
			if t.Traits.First || showsOwn(t.Utility.Set.Name) {
				return 0, false, false
			}
			s.stmt.args.Keys.More = s.stmt.args.Keys.More || t.Traits.Write
		case router.Keyed, router.Insert:
			if s.parameters.bound == unbound {
				known := len(s.stmt.args.Keys.List)
				s.planner.setArgs(text, s.stmt.scratch.Literals, nil)
				if _, err := s.planner.byKeys(t); err != nil || len(s.stmt.shards) != 1 || (shard != unbound && shard != s.stmt.shards[0]) {
					return 0, false, false
				}
				shard = s.stmt.shards[0]
				s.cluster.Heat.Keys.Note(t, &s.stmt.args, s.stmt.args.Keys.List[known:])
			}
		default:
			return 0, false, false
		}
		write = write || t.Traits.Write
		templates = append(templates, t)
	}
	for i, t := range templates {
		s.ran.Add(t, 1)
		s.countStatement(t, sql[spans[i].Start:spans[i].End])
	}
	if shard == unbound {
		shard = s.backends.anyShard()
	}
	return shard, write, true
}

// single reports whether sql is certainly one statement. false means that it must be split to find out.
func single(sql string) bool {
	const blanks = " \t\r\n\f\v"
	if i := strings.IndexByte(sql, ';'); i >= 0 && strings.TrimLeft(sql[i+1:], blanks) != "" {
		return false
	}
	sql = strings.TrimLeft(sql, blanks)
	return sql != "" && sql[0] != '-' && sql[0] != '/' && sql[0] != ';'
}
