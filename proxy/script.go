package proxy

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runAll runs the statements of one simple Query. They are one transaction, unless the client has opened one.
func (s *runner) runAll(ctx context.Context, sql string) error {
	s.Planner.Spans = sqltext.Split(sql, s.Parameters.Env.StdStrings, s.Planner.Spans[:0])
	switch len(s.Planner.Spans) {
	case 0:
		s.Client.SetAppended(wire.AppendEmpty(s.Client.Append(), 'I'))
		return nil
	case 1:
		return s.runText(ctx, sql[s.Planner.Spans[0].Start:s.Planner.Spans[0].End])
	}
	s.Reads.Asked = -1
	spans := slices.Clone(s.Planner.Spans)
	sql = strings.Clone(sql) // sql aliases the client's buffer, which COPY reads into
	if err := s.grammatical(ctx, sql, spans); err != nil {
		return err
	}
	for again := !s.Tx.Open; again; {
		shard, write, ok := s.together(sql, spans)
		if !ok {
			s.Ran.Reset() // each statement is counted when it runs
			break
		}
		s.Stmt.Sole = true
		if again, err := s.Planner.Retry(ctx, s.several.RunOn(ctx, shard, sql, write)); !again {
			return err
		}
		if err := s.grammatical(ctx, sql, spans); err != nil { // planned by the later map
			return err
		}
	}
	for i, span := range spans {
		if !s.Tx.Open {
			if i == len(spans)-1 {
				return s.runText(ctx, span.InPlace(sql))
			}
			s.Tx.Begin("BEGIN", s.Parameters.Settings)
			s.Tx.Implicit = true
		}
		if err := s.runText(ctx, span.InPlace(sql)); err != nil {
			if err = s.Planner.ReportError(err); err != nil {
				return err
			}
			if s.Tx.Implicit {
				return s.Control.Rollback()
			}
			return nil
		}
	}
	return s.several.EndImplicit(ctx)
}

// grammatical returns an error if any statement of the text has a syntax error. As in PostgreSQL, none of them is run then.
func (s *runner) grammatical(ctx context.Context, sql string, spans []router.Span) error {
	for _, span := range spans {
		s.Stmt.Snap = s.Planner.AdoptLatestMap()
		t, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, sql[span.Start:span.End], &s.Planner.Scratch)
		if err != nil {
			return err
		}
		if t.Kind != router.Syntax || len(t.Refusal.Unknown) > 0 {
			continue
		}
		if err := s.Planner.ParseOnly(ctx, sql); !isManyCommands(err) {
			return err
		}
	}
	return nil
}

// isManyCommands reports whether a shard refused to prepare a text only because it has several statements.
func isManyCommands(err error) bool {
	e, ok := err.(*session.ServerError)
	return ok && e.Code == wire.CodeSyntaxError && e.Position == 0
}

// together reports whether one shard can run all statements of a text without the proxy's help. It then gets the text in one
// message, and PostgreSQL's own rules for several statements apply.
func (s *runner) together(sql string, spans []router.Span) (shard topology.ShardID, write, ok bool) {
	shard = session.Unbound
	s.Stmt.Args.Keys.Reset()
	for _, span := range spans {
		text := sql[span.Start:span.End]
		t, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, text, &s.Planner.Scratch)
		if err != nil || len(t.Refusal.Unknown) > 0 || t.Traits.Single || t.State.Changes() || t.State.Residue != nil || t.Refusal.Unbound != "" || t.Traits.Schema || len(t.Effects.Reservations) > 0 || s.Reports(t) || t.Relocates() || s.Planner.HeldTables(t) != nil {
			return 0, false, false
		}
		switch t.Kind {
		case router.Any, router.Show:
			if t.Traits.First || showsOwn(t.Utility.Set.Name) {
				return 0, false, false
			}
			s.Stmt.Args.Keys.More = s.Stmt.Args.Keys.More || t.Traits.Write
		case router.Keyed, router.Insert:
			if s.Parameters.Bound == session.Unbound {
				known := len(s.Stmt.Args.Keys.List)
				if err := s.Planner.Route(t, text, nil); err != nil || len(s.Stmt.Shards) != 1 || (shard != session.Unbound && shard != s.Stmt.Shards[0]) {
					return 0, false, false
				}
				shard = s.Stmt.Shards[0]
				s.Cluster.Heat.Keys.Note(t, &s.Stmt.Args, s.Stmt.Args.Keys.List[known:])
			}
		default:
			return 0, false, false
		}
		write = write || t.Traits.Write
		s.Ran.Add(t, 1)
	}
	if shard == session.Unbound {
		shard = s.Backends.AnyShard()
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
