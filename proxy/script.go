package proxy

import (
	"context"
	"slices"
	"strings"
	"unicode/utf8"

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
		s.client.SetAppended(wire.AppendEmpty(s.client.Append(), 'I'))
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
	for again := !s.tx.open; again; {
		shard, write, ok := s.together(sql, spans)
		if !ok {
			break
		}
		s.stmt.sole = true
		if again, err := s.planner.retry(ctx, s.several.runOn(ctx, shard, sql, write)); !again {
			return err
		}
		if err := s.grammatical(ctx, sql, spans); err != nil { // planned by the later map
			return err
		}
	}
	for i, span := range spans {
		if !s.tx.open {
			if i == len(spans)-1 {
				return s.runText(ctx, inPlace(sql, span))
			}
			s.tx.begin("BEGIN", s.parameters.settings)
			s.tx.implicit = true
		}
		if err := s.runText(ctx, inPlace(sql, span)); err != nil {
			if err = s.planner.reportError(err); err != nil {
				return err
			}
			if s.tx.implicit {
				return s.control.rollback()
			}
			return nil
		}
	}
	return s.several.endImplicit(ctx)
}

// inPlaceMax bounds the blanks that inPlace adds. Without it, each statement of a long script would be sent with the length of all before it.
const inPlaceMax = 4 << 10

// inPlace returns one statement of a text, with blanks in place of what stands before it. So error positions of a shard are right for the whole text.
func inPlace(sql string, span router.Span) string {
	if span.Start > inPlaceMax {
		return sql[span.Start:span.End]
	}
	return strings.Repeat(" ", utf8.RuneCountInString(sql[:span.Start])) + sql[span.Start:span.End]
}

// grammatical returns an error if any statement of the text has a syntax error. As in PostgreSQL, none of them is run then.
func (s *runner) grammatical(ctx context.Context, sql string, spans []router.Span) error {
	for _, span := range spans {
		s.stmt.snap = s.planner.adoptLatestMap()
		t, err := s.cluster.router.Template(s.stmt.snap, s.parameters.env, sql[span.Start:span.End], &s.planner.scratch)
		if err != nil {
			return err
		}
		if t.Kind != router.Syntax || len(t.Unknown) > 0 {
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
	for _, span := range spans {
		text := sql[span.Start:span.End]
		t, err := s.cluster.router.Template(s.stmt.snap, s.parameters.env, text, &s.planner.scratch)
		if err != nil || len(t.Unknown) > 0 || t.Pin || t.Config || t.Alters || t.Numbered || t.Unbound != "" || t.Declare != "" || t.Schema || len(t.Lends) > 0 || s.tells(t) || t.MovesRows(1) || s.planner.heldTables(t) != nil {
			return 0, false, false
		}
		switch t.Kind {
		case router.Any, router.Show:
			if t.First || showsOwn(t.Set.Name) {
				return 0, false, false
			}
			s.stmt.args.Keys.More = s.stmt.args.Keys.More || t.Write
		case router.Keyed, router.Insert:
			if s.parameters.bound == unbound {
				if err := s.planner.route(t, text, nil); err != nil || len(s.stmt.shards) != 1 || (shard != unbound && shard != s.stmt.shards[0]) {
					return 0, false, false
				}
				shard = s.stmt.shards[0]
			}
		default:
			return 0, false, false
		}
		write = write || t.Write
	}
	if shard == unbound {
		shard = s.backends.anyShard()
	}
	return shard, write, true
}
