package session

import (
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// temporary knows the temporary objects of a session. PostgreSQL keeps them on one backend, which the session keeps for as long as there are any
// (docs/decisions/0038-temporary-tables-are-on-one-backend.md).
//
//	CREATE TEMP … ──► learn ──► parameters.temporaries ──► the router knows the names, and anyShard leads to the backend
//	                               ▲ before: what a rollback brings back
type temporary struct {
	*conversation
	parameters *parameters
	answers    *answers

	oids    []uint32              // of the objects that there are
	passing []uint32              // those that go at the end of the transaction: ON COMMIT DROP
	changed bool                  // the open transaction, or the running pipeline, has changed the objects
	before  *topology.Temporaries // what there was before that
	unsure  bool                  // what there is must be read again before the next statement
}

// temporaryShard returns the shard for a statement that may create the session's first temporary object. A transaction can have only one shard that
// PostgreSQL refuses to prepare, and NOTIFY runs on the first shard. So that shard is preferred. Sessions keep these backends, so an application without
// notifications leaves half of the pool to others.
func (s *backends) temporaryShard() topology.ShardID {
	switch {
	case slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.temporary || l.decides }):
	case slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.shard == firstShard }):
		return firstShard
	case s.nextUsable(firstShard) != firstShard:
	case s.cluster.Notified.Load(), 2*s.routeTo(firstShard).Pool.Stats().Used < s.cluster.Live().Pools.Max && !s.routes.Snap.MayHandOver(firstShard):
		return firstShard
	}
	return s.anyShard()
}

// learn reads which temporary objects there are, after a statement that has changed them. shard is the one that has run it, if there were none before.
func (s *temporary) learn(shard topology.ShardID, t *router.Template) error {
	l := s.holder()
	if i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.shard == shard }); l == nil && i >= 0 {
		l = s.lanes[i]
	}
	if l == nil { // lost since
		return nil
	}
	if !s.changed {
		s.changed, s.before = true, s.parameters.temporaries
	}
	l.temporary = true
	known := slices.Clone(s.oids)
	if err := s.read(l); err != nil {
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
func (s *temporary) read(l *lane) error {
	synced := l.synced
	s.answers.ask(l, s.cluster.Schema.Statement(inspect.TemporariesSQL), bindNothing)
	if synced {
		l.sync()
	}
	if err := s.answers.receive(l); err != nil {
		return err
	}
	found, oids, err := inspect.Temporaries(l.rows)
	l.rows = nil
	if err == nil && found.HasViews() {
		err = s.readViews(l, found)
	}
	if err != nil {
		return err
	}
	s.oids, s.unsure = oids, false
	s.set(found)
	return nil
}

// readViews adds the definitions of views to found.
func (s *temporary) readViews(l *lane, found *topology.Temporaries) error {
	synced := l.synced
	l.silent = true // the client does not hear of another search_path
	defer func() { l.silent = false }()
	for _, sql := range inspect.TemporaryViewsSQL {
		s.answers.ask(l, s.cluster.Schema.Statement(sql), bindNothing)
	}
	if synced {
		l.sync()
	}
	results := 0
	err := s.answers.receiveEach(l, 0, func(r reply) {
		if r != executeHidden {
			return
		}
		if results++; results == 2 {
			for _, row := range l.rows {
				found.Define(row[0], row[1])
			}
		}
		l.rows = nil
	})
	return err
}

// refresh reads the objects again where that is due, before a statement is planned.
func (s *temporary) refresh() error {
	if !s.unsure || s.tx.Failed {
		return nil
	}
	l := s.holder()
	if l == nil {
		return nil
	}
	if err := s.answers.receiveAll(); err != nil {
		return err
	}
	return s.read(l)
}

// set has later statements planned with these objects.
func (s *temporary) set(found *topology.Temporaries) {
	if s.parameters.temporaries != found {
		s.parameters.temporaries = found
		s.parameters.apply(s.parameters.settings)
	}
}

// forget notes that all objects were dropped, as DISCARD TEMP does.
func (s *temporary) forget() {
	if !s.changed {
		s.changed, s.before = true, s.parameters.temporaries
	}
	s.oids, s.unsure = nil, false
	s.set(nil)
}

// end notes that the transaction or pipeline has ended. A rollback has restored the earlier objects; a commit has dropped what was made with ON COMMIT DROP.
func (s *temporary) end(committed bool) {
	if !s.changed {
		return
	}
	passing := len(s.passing)
	before := s.before
	s.changed, s.before, s.passing = false, nil, nil
	switch {
	case !committed && before == nil, committed && passing > 0 && passing == len(s.oids):
		s.oids = nil
		s.set(nil)
	case !committed, passing > 0:
		s.unsure = true
	}
}

// settle is called between two rounds, outside of a transaction. It keeps the backend that has temporary objects, and no longer keeps it if there are
// none.
func (s *temporary) settle() {
	l := s.holder()
	if l == nil {
		if s.parameters.temporaries != nil { // the backend was lost
			s.oids = nil
			s.set(nil)
		}
		return
	}
	s.end(true)
	if s.unsure && s.read(l) != nil {
		l.conn.Broken = true
		return
	}
	if l.temporary = s.parameters.temporaries != nil; l.temporary {
		l.keep(keepsObjects)
	} else {
		l.unkeep(keepsObjects, s.pooling)
	}
}

// statement makes the prepared statement for a text with the plan t. Sessions share it unless it uses temporary objects: then the same text may mean
// other tables in another session.
func (s *temporary) statement(sql string, types []byte, t *router.Template) *backend.Statement {
	if t.Traits.Temporary {
		return s.cluster.Statements.Own(sql, types)
	}
	sql = sqltext.WithoutCaller(sql, s.parameters.env.StdStrings) // else each caller would prepare it anew on each backend
	return s.cluster.Statements.Intern(sql, types, s.stmt.snap.Schema.Version, s.parameters.reading)
}

// reached gives an error if a statement that uses temporary objects or single tables would run on another shard than the one that has them:
// the session is bound to that shard, a comment names it, or a function runs there.
func (s *temporary) reached(t *router.Template, shards []topology.ShardID) error {
	if t.Traits.Single && len(shards) == 1 && shards[0] != firstShard {
		return wire.Errorf(wire.CodeFeatureNotSupported, "the rows of single tables are on shard %s, and the statement runs on %s",
			s.shardName(firstShard), s.shardName(shards[0])).
			WithHint("Do not choose a shard or key for this statement.")
	}
	if !t.Traits.Temporary || len(shards) != 1 {
		return nil
	}
	l := s.holder()
	if l == nil || shards[0] == l.shard {
		return nil
	}
	err := wire.Errorf(wire.CodeFeatureNotSupported, "the temporary tables of this session are on shard %s, and the statement runs on %s",
		s.shardName(l.shard), s.shardName(shards[0]))
	if t.Traits.First {
		return err.WithHint("Select the rows first, and call the function for them in a statement of its own.")
	}
	return err.WithHint("Let the proxy choose the shard: RESET shardproxy.shard, and write no comment that names one.")
}
