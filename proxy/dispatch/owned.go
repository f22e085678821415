package dispatch

import (
	"errors"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/wire"
)

// Owned gives the part for one shard of a statement that runs on several. While key ranges move, the shard may have
// rows that another shard owns. Then the part gets a text that leaves these rows out.
func (s *sender) Owned(t *router.Template, p Part) (Part, error) {
	foreign := s.Stmt.Snap.ForeignOf(s.Cluster.Snapshot(), p.Shard)
	if len(foreign) == 0 {
		return p, nil
	}
	o, err := t.Owned(p.SQL, foreign)
	if err != nil {
		return p, err
	}
	if !o.Changed() {
		return p, nil
	}
	p.SQL = o.SQL
	p.Restore = func(e *wire.Error) { e.Position = o.Position(e.Position) }
	if p.statement != nil {
		p.statement = p.statement.As(o.SQL)
	}
	return p, nil
}

// restored changes an error about SQL of the proxy's own into one about the client's text, by Part.Restore.
func restored(err error, restore func(*wire.Error)) error {
	var e *session.ServerError
	if restore != nil && errors.As(err, &e) {
		restore((*wire.Error)(e))
	}
	return err
}
