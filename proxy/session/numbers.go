package session

import (
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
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

// learnNumbers asks the backend which numbers a statement has drawn, and notes them for the session.
func (s *settler) learnNumbers(t *router.Template) error {
	i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.shard == firstShard })
	if len(t.Effects.Numbers) == 0 || i < 0 {
		return nil
	}
	names := t.Effects.Numbers
	if slices.Contains(names, "") {
		names = s.allSequences()
	}
	list := make([]string, len(names))
	for i, name := range names {
		list[i] = backend.Literal(name)
		delete(s.sequences.blocks, name) // the statement may have drawn later numbers, or called setval
	}
	// Only a block of DO can go on after the error that a sequence was not used. DO gives no rows, so a setting carries the result.
	const setting = "'shardproxy.numbers'"
	body := "DECLARE s text; v text := ''; BEGIN FOREACH s IN ARRAY ARRAY[" + strings.Join(list, ", ") + "]::pg_catalog.text[] LOOP " +
		"BEGIN v := v || pg_catalog.currval(s::pg_catalog.regclass) || ' ' || s || pg_catalog.chr(1); EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; " +
		"BEGIN v := v || pg_catalog.lastval(); EXCEPTION WHEN OTHERS THEN NULL; END; PERFORM pg_catalog.set_config(" + setting + ", v, false); END"
	l := s.lanes[i]
	if _, err := s.answers.run(l, "DO "+backend.Literal(body)); err != nil {
		return err
	}
	rows, err := s.answers.run(l, "SELECT pg_catalog.current_setting("+setting+")")
	if err != nil {
		return err
	}
	parts := strings.Split(rows[0][0], "\x01")
	latest := parts[len(parts)-1]
	for _, part := range parts[:len(parts)-1] {
		number, name, _ := strings.Cut(part, " ")
		n, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return err
		}
		if s.sequences.note(name, n); number == latest {
			s.sequences.last = name
		}
	}
	return nil
}

// allSequences gives the names of all sequences in the schema.
func (s *settler) allSequences() (names []string) {
	for name, table := range s.stmt.snap.Schema.Tables {
		if table.Kind == topology.Other && table.Sequence {
			names = append(names, name.SQL())
		}
	}
	return names
}
