package branch

import (
	"cmp"
	"slices"

	"shardproxy/proxy/clients"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Temporaries knows the temporary objects of a session. PostgreSQL keeps them on one backend, which the session keeps for as long as there are any
// (docs/decisions/0038-temporary-tables-are-on-one-backend.md).
//
//	CREATE TEMP … ──► Learn ──► parameters.Values.Temporaries ──► the router knows the names, and AnyShard leads to the backend
//	                            ▲ before: what a rollback brings back
type Temporaries struct {
	*parts

	oids    []uint32              // of the objects that there are
	passing []uint32              // those that go at the end of the transaction: ON COMMIT DROP
	changed bool                  // the open transaction, or the running pipeline, has changed the objects
	before  *topology.Temporaries // what there was before that
	unsure  bool                  // what there is must be read again before the next statement
}

// Learn reads which temporary objects there are, after a statement that has changed them. shard is the one that has run it, if there were none before.
func (s *Temporaries) Learn(shard topology.ShardID, t *router.Template) error {
	b := cmp.Or(s.Holder(), s.set.On(shard))
	if b == nil { // lost since
		return nil
	}
	if !s.changed {
		s.changed, s.before = true, s.params.Temporaries
	}
	b.Temporary = true
	known := slices.Clone(s.oids)
	if err := s.read(b); err != nil {
		return err
	}
	if t.State.DropsAtCommit {
		for _, oid := range s.oids {
			if !slices.Contains(known, oid) {
				s.passing = append(s.passing, oid)
			}
		}
	}
	return nil
}

// read asks a backend for its temporary objects.
func (s *Temporaries) read(b *Branch) error {
	synced := b.Synced
	b.Ask(s.cluster.Schema.Statement(inspect.TemporariesSQL), lane.BindNothing)
	if synced {
		b.Sync()
	}
	if err := b.Receive(); err != nil {
		return err
	}
	found, oids, err := inspect.Temporaries(b.Rows)
	b.Rows = nil
	if err == nil && found.HasViews() {
		err = s.readViews(b, found)
	}
	if err != nil {
		return err
	}
	s.oids, s.unsure = oids, false
	s.params.SetTemporaries(found)
	return nil
}

// readViews adds the definitions of views to found.
func (s *Temporaries) readViews(b *Branch, found *topology.Temporaries) error {
	synced := b.Synced
	b.Silent = true // the client does not hear of another search_path
	defer func() { b.Silent = false }()
	for _, sql := range inspect.TemporaryViewsSQL {
		b.Ask(s.cluster.Schema.Statement(sql), lane.BindNothing)
	}
	if synced {
		b.Sync()
	}
	results := 0
	err := b.ReceiveEach(0, func(r lane.Reply) {
		if r != lane.ExecuteHidden {
			return
		}
		if results++; results == 2 {
			for _, row := range b.Rows {
				found.Define(row[0], row[1])
			}
		}
		b.Rows = nil
	})
	return err
}

// Refresh reads the objects again where that is due, before a statement is planned.
func (s *Temporaries) Refresh() error {
	if !s.unsure || s.tx.Failed {
		return nil
	}
	b := s.Holder()
	if b == nil {
		return nil
	}
	if err := s.set.ReceiveAll(); err != nil {
		return err
	}
	return s.read(b)
}

// Forget notes that all objects were dropped, as DISCARD TEMP does.
func (s *Temporaries) Forget() {
	if !s.changed {
		s.changed, s.before = true, s.params.Temporaries
	}
	s.oids, s.unsure = nil, false
	s.params.SetTemporaries(nil)
}

// end notes that the transaction or pipeline has ended. A rollback has restored the earlier objects; a commit has dropped what was made with ON COMMIT DROP.
func (s *Temporaries) end(committed bool) {
	if !s.changed {
		return
	}
	passing := len(s.passing)
	before := s.before
	s.changed, s.before, s.passing = false, nil, nil
	switch {
	case !committed && before == nil, committed && passing > 0 && passing == len(s.oids):
		s.oids = nil
		s.params.SetTemporaries(nil)
	case !committed, passing > 0:
		s.unsure = true
	}
}

// settle is called between two rounds, outside of a transaction. It keeps the backend that has temporary objects, and no longer keeps it if there are
// none.
func (s *Temporaries) settle() {
	b := s.Holder()
	if b == nil {
		if s.params.Temporaries != nil { // the backend was lost
			s.oids = nil
			s.params.SetTemporaries(nil)
		}
		return
	}
	s.end(true)
	if s.unsure && s.read(b) != nil {
		b.Conn.Broken = true
		return
	}
	if b.Temporary = s.params.Temporaries != nil; b.Temporary {
		b.Keep(clients.KeepsObjects)
	} else {
		b.unkeep(clients.KeepsObjects, s.client.Pooling)
	}
}

// Holder gives the backend that has the session's temporary objects, nil if there is none.
func (s *Temporaries) Holder() *Branch {
	for _, b := range s.set.All {
		if b.Temporary {
			return b
		}
	}
	return nil
}
