package session

import (
	"slices"

	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
)

// A statement may call sequence functions more than once, or not at all, for instance within CASE. It then runs on the first shard as it is
// written (router.Effects.Numbers). Afterwards the session asks that backend for currval and lastval: the next statement may use another one.

// beforeNumbers makes the first shard's backend forget the numbers that it drew for other sessions. It must come before
// the Parse of an unnamed statement, since it may itself use the unnamed statement.
func (s *settler) beforeNumbers(l *lane, t *router.Template) {
	if len(t.Effects.Numbers) == 0 || l.shard != firstShard {
		return
	}
	l.writes(router.Keys{})
	if l.synced {
		l.query("DISCARD SEQUENCES", queryHidden)
	} else {
		l.execute("DISCARD SEQUENCES")
	}
}

// learnNumbers asks the first shard which numbers a statement has drawn, and notes them for the session.
func (s *settler) learnNumbers(t *router.Template) error {
	i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.shard == firstShard })
	if len(t.Effects.Numbers) == 0 || i < 0 {
		return nil
	}
	return s.numbers.Learn(s.sequencesOf(t), s.asking(s.lanes[i]))
}

// asking returns a lane as package sequence uses it.
func (s *settler) asking(l *lane) sequence.Backend {
	return func(sql string) ([][]string, error) { return s.answers.run(l, sql) }
}

// sequencesOf returns the sequences from which a statement may draw by itself.
func (s *settler) sequencesOf(t *router.Template) (names []string) {
	if !slices.Contains(t.Effects.Numbers, "") {
		return t.Effects.Numbers
	}
	for name, table := range s.stmt.snap.Schema.Tables {
		if table.Kind == topology.Other && table.Sequence {
			names = append(names, name.SQL())
		}
	}
	return names
}
