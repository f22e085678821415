package constraints

import (
	"slices"
	"strings"

	"shardproxy/proxy/branch"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/wire"
)

// A router.AwaitedKey is checked after the deferred statements. If it leads to a table of keys, the session settles its events last.
// Otherwise the shards defer it.

// setAwaited returns SET CONSTRAINTS for the awaited foreign keys that the shards check by themselves, or "" if there are none.
func (t *triggers) setAwaited(mode string) string {
	var names []string
	for _, k := range t.awaited {
		if k.Keys == "" && k.Key.Deferrable {
			names = append(names, k.SQL())
		}
	}
	if names == nil {
		return ""
	}
	return "SET CONSTRAINTS " + strings.Join(names, ", ") + " " + mode
}

// withoutAwaited moves the events of awaited foreign keys from reported to later.
func (s *Settler) withoutAwaited(reported []globalindex.EntryChange, later *[]globalindex.EntryChange) []globalindex.EntryChange {
	if len(s.triggers.awaited) == 0 {
		return reported
	}
	return slices.DeleteFunc(reported, func(e globalindex.EntryChange) bool {
		event, keys, _ := globalindex.ReadKeyEvent(&e, s.params.Foreign)
		awaited := event != "" && slices.ContainsFunc(s.triggers.awaited, func(k router.AwaitedKey) bool { return k.Keys == keys })
		if awaited {
			*later = append(*later, e)
		}
		if awaited && event != globalindex.KeyWanted { // the counterparts by which children are found have gone with the parent
			s.params.IgnoreEntries()
		}
		return awaited
	})
}

// checkAwaited has the shards check the foreign keys that they have deferred. If the client has deferred constraints itself, COMMIT checks them.
func (s *Settler) checkAwaited() error {
	sql := s.triggers.setAwaited("IMMEDIATE")
	if sql == "" || s.tx.Defers {
		return nil
	}
	var branches []*branch.Branch
	for _, b := range s.branches.All {
		if b.Begun && b.Node == nil {
			b.Execute(sql)
			if err := s.fanout.PushOwn(b); err != nil {
				return err
			}
			branches = append(branches, b)
		}
	}
	return s.keysAnswered(branches, false)
}

// rewordAwaited turns the violation of an awaited foreign key that could not wait into a refusal. It reports whether e was one.
func (s *Settler) rewordAwaited(e *wire.Error) bool {
	at := slices.IndexFunc(s.triggers.awaited, func(k router.AwaitedKey) bool { return k.Keys == "" && k.Key.Name == e.Constraint })
	if at < 0 || !s.changes.reports || e.Code != wire.CodeForeignKeyViolation && e.Code != wire.CodeRestrictViolation {
		return false
	}
	e.Code, e.Message = wire.CodeFeatureNotSupported, `foreign key "`+e.Constraint+`" cannot wait for what a BEFORE trigger writes on other shards`
	e.Hint = "Use NO ACTION in place of RESTRICT, and run: " + s.triggers.awaited[at].MakeDeferrable()
	return true
}
