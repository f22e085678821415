package dispatch

import (
	"encoding/hex"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// An INSERT … ON CONFLICT whose values are not known before it runs, as with lower(email), a default or a trigger, runs on the shard of its
// own key. If another shard has a row with such a value, it runs again: now the new row's values are known by its entries.

// marked runs f, which is a whole statement. If that is an INSERT … ON CONFLICT which has to run again, or if a copy of a row was in its way, all shards
// return to where they were.
func (s *settler) marked(f func() (string, error)) (string, error) {
	if s.Stmt.Sole || s.Stmt.Marks > 0 || len(s.Stmt.Conflicts) == 0 && !s.Stmt.Reserves && !s.MeetsCopies() {
		return f()
	}
	return s.savepointed(false, f)
}

// savepointed runs f behind a savepoint on each shard that it uses. The shards return there if f has to run again, or if it is only a trial.
func (s *sender) savepointed(trial bool, f func() (string, error)) (string, error) {
	telling := slices.DeleteFunc(slices.Clone(s.Lanes), func(l *session.Lane) bool { return !trial || !l.Reports }) // of what the statement has done before its trial
	s.Stmt.Marks++
	tag, err := f()
	s.Stmt.Marks--
	for _, l := range slices.Clone(s.Lanes) {
		marked := l.Marked > s.Stmt.Marks
		l.Marked = min(l.Marked, s.Stmt.Marks)
		switch {
		case !marked || err != nil && !session.IsUndone(err): // then the client's transaction has failed
			continue
		case err != nil || trial:
			s.Stmt.Muted = true
			l.Sync()
			_ = s.Answers.Receive(l)
			s.Stmt.Muted = false
			sql := "ROLLBACK TO SAVEPOINT " + session.ConflictSavepoint + "; RELEASE SAVEPOINT " + session.ConflictSavepoint
			if l.Reports = slices.Contains(telling, l); !l.Reports {
				sql += "; SET LOCAL shardproxy.telling = ''"
			}
			l.Query(sql, session.QueryHidden) // a portal of the failed statement is in the way of Lane.Execute
			l.Stamped = 0
		default:
			l.Execute("RELEASE SAVEPOINT " + session.ConflictSavepoint)
			if !s.Extended {
				l.Sync()
			}
		}
		if failed := s.Answers.Receive(l); failed != nil {
			return "", failed
		}
	}
	return tag, err
}

// met gives the places of all new rows in the global indexes that ON CONFLICT is for, by the rows' shard keys. detail is that of the error of
// an entry that is taken. The result is nil if that entry is not one of those. looked says that it was free when it was looked up.
func (s *settler) met(entries string, reported []globalindex.EntryChange, detail string) (met map[topology.KeyHash][]router.Entry, looked bool) {
	if !slices.ContainsFunc(s.Stmt.Conflicts, func(f router.Finder) bool { return f.Entries.Name == entries }) {
		return nil, false
	}
	if s.Parameters.Foreign {
		reported = slices.Clone(reported)
		for i := range reported {
			reported[i].Entry, _ = hex.AppendDecode(nil, reported[i].Entry)
		}
	}
	_, values, _ := strings.Cut(detail, ")=(")
	number, _, _ := strings.Cut(values, ",")
	place, _ := strconv.ParseInt(number, 10, 64) // PostgreSQL has written it
	changed := make(map[string]bool)             // entries of rows that were there: these have not come, but have another value
	for _, e := range reported {
		if e.Gone {
			key, _ := e.Key()
			changed[e.Entries+" "+key] = true
		}
	}
	found := false
	met = maps.Clone(s.Stmt.Entries.Met)
	for _, e := range reported {
		i := slices.IndexFunc(s.Stmt.Conflicts, func(f router.Finder) bool { return f.Entries.Name == e.Entries })
		key, null := e.Key()
		if i < 0 || e.Gone || changed[e.Entries+" "+key] {
			continue
		}
		of := router.Entry{Finder: s.Stmt.Conflicts[i], Place: e.Place}
		hash, err := session.RowKey(of.Entries, key, null)
		if err != nil {
			return nil, false
		}
		if e.Entries == entries && e.Place == place {
			found = true
			_, looked = s.Stmt.Entries.Known[of]
		}
		met = meet(met, hash, of)
	}
	if !found {
		return nil, false
	}
	return met, looked
}

// meet adds the place of a new row to router.Entries.Met.
func meet(met map[topology.KeyHash][]router.Entry, hash topology.KeyHash, of router.Entry) map[topology.KeyHash][]router.Entry {
	if met == nil {
		met = make(map[topology.KeyHash][]router.Entry)
	}
	if !slices.Contains(met[hash], of) {
		met[hash] = append(met[hash][:len(met[hash]):len(met[hash])], of)
	}
	return met
}
