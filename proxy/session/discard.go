package session

import (
	"shardproxy/router"
	"shardproxy/wire"
)

// discard runs DISCARD.
func (s *runner) discard(t *router.Template, sql string) error {
	all := t.Utility.Name == "ALL"
	if all && s.tx.Open && !s.tx.Implicit {
		return wire.Errorf(wire.CodeActiveTransaction, "DISCARD ALL cannot run inside a transaction block")
	}
	if err := s.branches.DiscardOnAll(sql, all); err != nil {
		return err
	}
	if all || t.Utility.Name == "SEQUENCES" {
		s.numbers.Discard()
	}
	if all || t.Utility.Name == "TEMP" {
		s.branches.Temporaries.Forget()
	}
	if all {
		clear(s.names.prepared)
		s.names.unnamed = nil
		s.names.forgetPortals()
		clear(s.tx.Cursors)
		s.settings.DiscardAll()
	}
	s.out.Complete("DISCARD " + t.Utility.Name)
	return nil
}
