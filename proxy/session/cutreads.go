package session

import (
	"context"
	"slices"
	"strconv"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/wire"
)

// In READ COMMITTED a query takes its snapshot at Bind, and reads at Execute. So a statement binds its queries on all shards as a cut, before any of them runs.

// boundQuery is a query of a statement for one shard, with its portal.
type boundQuery struct {
	*execute.Fragment
	l         *lane
	statement *backend.Statement
	portal    string
	parse     reply
}

// needsCut reports whether the fragments of a read must be bound as a cut. Those of one shard must be neighbours.
func (s *statement) needsCut(fragments []execute.Fragment) bool {
	if !s.parameters.takesCuts() || s.tx.snapshots.kept || s.Template.Traits.Write {
		return false
	}
	reads := slices.DeleteFunc(slices.Clone(fragments), func(f execute.Fragment) bool { return f.Prepared == nil && f.SQL == "" })
	return len(reads) > 1 && reads[0].Shard != reads[len(reads)-1].Shard && !slices.ContainsFunc(reads, func(f execute.Fragment) bool {
		return f.Effect > execute.ReadsLast || f.Bind == nil && (f.Prepared != nil || s.Template.Params > 0)
	})
}

// queriesOf takes the lanes for fragments. prefix begins the names of the portals.
func (s *statement) queriesOf(ctx context.Context, fragments []execute.Fragment, prefix string, parse reply) ([]boundQuery, error) {
	queries := make([]boundQuery, 0, len(fragments))
	for i := range fragments {
		f := &fragments[i]
		l, err := s.lane(ctx, f.Shard)
		if err != nil {
			return nil, err
		}
		q := boundQuery{Fragment: f, l: l, portal: prefix, parse: parse}
		switch {
		case f.Prepared != nil:
			q.statement = s.prepared(f)
		case f.SQL != "":
			q.statement, f.Bind = &backend.Statement{SQL: f.SQL}, bindNothing
		default:
			continue
		}
		if n := len(queries); n > 0 && queries[n-1].l == l {
			q.portal += "_" + strconv.Itoa(n)
		}
		queries = append(queries, q)
	}
	return queries, nil
}

// cutPortal begins the names of the portals that a statement binds as a cut, and runs to their end.
const cutPortal = ownPortal + "_cut"

// briefMost is how long the queries of a statement may take if it is to risk running them in vain: see snapshotting.brief.
const briefMost = 5 * time.Millisecond

// noteBrief notes how long the queries of a cut have taken.
func (s *statement) noteBrief(began time.Time) {
	if brief := time.Since(began) < briefMost; s.Template.Brief.Load() != brief {
		s.Template.Brief.Store(brief)
	}
}

// bindAsCut binds queries so that their snapshots are a cut. run, if not nil, executes the queries of one lane.
func (s *statement) bindAsCut(ctx context.Context, queries []boundQuery, run func([]boundQuery)) error {
	var lanes []*lane
	var byLane [][]boundQuery
	for i, q := range queries {
		if i == 0 || q.l != queries[i-1].l {
			lanes, byLane = append(lanes, q.l), append(byLane, nil)
		}
		byLane[len(byLane)-1] = append(byLane[len(byLane)-1], q)
	}
	how := snapshotting{
		pin: func(i int) {
			for _, q := range byLane[i] {
				s.bindQuery(q)
			}
		},
		undo: func(i int) {
			for _, q := range byLane[i] {
				q.l.closeOwn(q.portal)
			}
		},
	}
	if run != nil {
		how.run, how.brief = func(i int) { run(byLane[i]) }, s.Template.Brief.Load()
	}
	return s.backends.takeCut(ctx, lanes, how)
}

func (s *statement) bindQuery(q boundQuery) {
	q.l.restore = q.Restore
	s.answers.sendParse(q.l, q.statement, q.parse)
	q.l.send(func(dst []byte) []byte { return wire.AppendBind(dst, q.portal, q.statement.Name, q.Bind) })
	q.l.await(bindHidden)
}

// scatterCut is scatter for a read that needs a cut.
func (s *statement) scatterCut(ctx context.Context, fragments []execute.Fragment, first bool) (string, error) {
	defer s.noteBrief(time.Now())
	heads := first && (fragments[0].Bind == nil || fragments[0].Heads)
	queries, err := s.queriesOf(ctx, fragments, cutPortal, parseHidden)
	if err != nil {
		return "", err
	}
	err = s.bindAsCut(ctx, queries, func(only []boundQuery) {
		l := only[0].l
		if l.executeOwn(only[0].portal, executeTag, heads && l == queries[0].l); !s.extended {
			l.sync()
		}
	})
	if err != nil {
		return "", err
	}
	lanes := make([]*lane, len(queries))
	for i, q := range queries {
		lanes[i] = q.l
	}
	s.answers.pushAll(lanes)
	return s.gather(lanes)
}

// collectCut is collectWave for a read that needs a cut.
func (s *statement) collectCut(ctx context.Context, fragments []execute.Fragment) error {
	defer s.noteBrief(time.Now())
	queries, err := s.queriesOf(ctx, fragments, cutPortal, parseProbe)
	if err != nil {
		return err
	}
	err = s.bindAsCut(ctx, queries, func(own []boundQuery) {
		last := own[len(own)-1]
		for _, q := range own {
			answer := executeHidden
			if q.Into != nil {
				answer, q.l.buffers = executeCollect, append(q.l.buffers, q.Into)
			}
			q.l.executeOwn(q.portal, answer, false)
		}
		if last.Effect == execute.ReadsLast && !s.extended && !s.tx.Open {
			last.l.sync()
		}
	})
	if err != nil {
		return restored(err, queries[0].Restore)
	}
	s.answers.pushAll(s.lanes)
	for _, q := range queries {
		if err := s.receiveOwn(q.l, q.Fragment); err != nil {
			return err
		}
	}
	return s.answers.receiveAll()
}
