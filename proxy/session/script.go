package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/lane"
	"shardproxy/proxy/settings"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runAll runs the statements of one simple Query. They are one transaction, unless the client has opened one.
func (s *runner) runAll(ctx context.Context, sql string) error {
	s.spans = sqltext.Split(sql, s.params.Env.StdStrings, s.spans[:0])
	switch len(s.spans) {
	case 0:
		s.out.SetAppended(wire.AppendEmpty(s.out.Append(), 'I'))
		return nil
	case 1:
		return s.runText(ctx, sql[s.spans[0].Start:s.spans[0].End])
	}
	s.reads.Asked = -1
	spans := slices.Clone(s.spans)
	sql = strings.Clone(sql) // sql aliases the client's buffer, which COPY reads into
	if err := s.grammatical(ctx, sql, spans); err != nil {
		return err
	}
	for again := !s.tx.Open; again; {
		shard, write, ok := s.together(sql, spans)
		if !ok {
			s.rounds.ran.Reset() // each statement is counted when it runs
			break
		}
		s.stmt.Attempt.OnlyStatement = true
		if again, err := s.locate.Retry(ctx, s.fanout.RunOn(ctx, shard, sql, write)); !again {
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
			s.tx.OpenImplicit("BEGIN")
		}
		if err := s.runText(ctx, span.InPlace(sql)); err != nil {
			if err = s.fanout.ReportError(err); err != nil {
				return err
			}
			if s.tx.Implicit {
				return s.tx.Rollback()
			}
			return nil
		}
	}
	return s.constraints.FinishImplicit(ctx)
}

// grammatical returns an error if any statement of the text has a syntax error. As in PostgreSQL, none of them is run then.
func (s *runner) grammatical(ctx context.Context, sql string, spans []router.Span) error {
	for _, span := range spans {
		s.stmt.Snap = s.branches.Map.AdoptLatest()
		t, err := s.locate.PlanOnly(sql[span.Start:span.End])
		if err != nil {
			return err
		}
		if t.Kind != router.Syntax || len(t.Refusal.Unknown) > 0 {
			continue
		}
		if err := s.parseOnly(ctx, sql); !isManyCommands(err) {
			return err
		}
	}
	return nil
}

// isManyCommands reports whether a shard refused to prepare a text only because it has several statements.
func isManyCommands(err error) bool {
	e, ok := err.(*lane.ServerError)
	return ok && e.Code == wire.CodeSyntaxError && e.Position == 0
}

// together reports whether one shard can run all statements of a text without the proxy's help. It then gets the text in one
// message, and PostgreSQL's own rules for several statements apply.
func (s *runner) together(sql string, spans []router.Span) (shard topology.ShardID, write, ok bool) {
	shard = topology.NoShard
	s.stmt.Args.Keys.Reset()
	templates := make([]*router.Template, 0, 8)
	for _, span := range spans {
		text := sql[span.Start:span.End]
		t, err := s.locate.PlanOnly(text)
		if err != nil || len(t.Refusal.Unknown) > 0 || t.Traits.Single || t.State.Changes() || t.State.Residue != nil || t.Refusal.Unbound != "" ||
			t.Traits.Schema || len(t.Effects.Reservations)+len(t.Effects.PolicyValues) > 0 || s.constraints.Reports(t) ||
			t.Relocates() || s.locate.HeldTables(t) != nil {
			return 0, false, false
		}
		switch t.Kind {
		case router.Any, router.Show:
			if t.Traits.First || settings.ShowsOwn(t.Utility.Set.Name) {
				return 0, false, false
			}
			s.stmt.Args.Keys.More = s.stmt.Args.Keys.More || t.Traits.Write
		case router.Keyed, router.Insert:
			if !s.params.IsBound() {
				known := len(s.stmt.Args.Keys.List)
				s.locate.SetArgs(text, s.stmt.Scratch.Literals, nil)
				if _, err := s.locate.ByPlan(t, &s.stmt.Args); err != nil || len(s.stmt.Shards) != 1 ||
					(shard != topology.NoShard && shard != s.stmt.Shards[0]) {
					return 0, false, false
				}
				shard = s.stmt.Shards[0]
				s.cluster.Heat.Keys.Note(t, &s.stmt.Args, s.stmt.Args.Keys.List[known:])
			}
		default:
			return 0, false, false
		}
		write = write || t.Traits.Write
		templates = append(templates, t)
	}
	for i, t := range templates {
		s.rounds.ran.Add(t, 1)
		s.countStatement(t, sql[spans[i].Start:spans[i].End])
	}
	if shard == topology.NoShard {
		shard = s.branches.Home.AnyShard()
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
