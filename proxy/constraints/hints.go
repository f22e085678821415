package constraints

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/parameters"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Seals are most of the price of a report. An everyday write needs none, because an entry that a client has made up does no harm:
// a new one only says that a row may be there, and the sweeper checks an old one. A hint is confirmed before it can give an error.

var (
	hintsQuery     = &backend.Statement{Name: backend.StatementPrefix + "hints", SQL: globalindex.HintsSQL}
	keysFirstQuery = &backend.Statement{Name: backend.StatementPrefix + "hints_keys", SQL: globalindex.KeysFirstSQL}
)

// takesHints reports whether a write on one shard is likely to report nothing but entries, which can all be changed outside of the transaction.
func (s *Settler) takesHints(t *router.Template) bool {
	return s.changes.reports && s.entriesGoFirst() && len(s.cluster.Snapshot().Moving()) == 0 && !s.params.Foreign && s.tx.Own == nil &&
		s.params.Modes().Isolation == parameters.ReadCommitted && !s.branches.HasEntries() && !s.cluster.Entries.IsBehind() &&
		!s.cluster.Entries.IsFilling() && t.Habits().Hints.Draw()
}

// takeHints marks the changes of a report without seals. Only an entry of a table that the statement writes is added unconfirmed.
func (s *Settler) takeHints(report *globalindex.Report) error {
	var written []*topology.Table
	if t := s.changes.hints; t != nil {
		written = t.Written
		t.Habits().Hints.Note(!report.More)
	}
	for i := range report.Changes {
		e := &report.Changes[i]
		if event, _ := globalindex.CutKeyEvent(e.Entries); event == globalindex.KeyWanted && s.changes.keysFirst {
			e.Hinted = true
			continue
		}
		if strings.HasPrefix(e.Entries, "shardproxy:") {
			return wire.Errorf(wire.CodeInsufficientPrivilege, "permission denied: only the triggers of shardproxy tell changes of unique values and keys")
		}
		t := s.sweptTable(e.Entries)
		e.Hinted, e.Held = true, t != nil && slices.ContainsFunc(written, func(w *topology.Table) bool {
			return w.TableName == t.Table.TableName || slices.Contains(w.Parts, t.Table.TableName)
		})
	}
	return nil
}

// confirmHints returns list without the hinted entries whose rows are not there. A client could else learn by 23505 which values others have.
func (s *Settler) confirmHints(ctx context.Context, list []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	for {
		at := slices.IndexFunc(list, func(e globalindex.EntryChange) bool { return e.Hinted })
		if at < 0 {
			return list, nil
		}
		var asked []globalindex.EntryChange
		var texts []string
		first := list[at]
		list = slices.DeleteFunc(list, func(e globalindex.EntryChange) bool {
			alike := e.Hinted && e.Entries == first.Entries && e.From == first.From
			if e.Hinted = false; alike {
				asked, texts = append(asked, e), append(texts, string(e.Entry))
			}
			return alike
		})
		have, err := globalindex.HaveRows(ctx, s.askWithin, s.cluster.Schema.Secret(), first.From, first.Entries, texts)
		if err != nil {
			return nil, err
		}
		for i, e := range asked {
			if have[i] {
				list = append(list, e)
			}
		}
	}
}
