package proxy

import (
	"errors"
	"fmt"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// owned gives the part for one shard of a statement that runs on several. While key ranges move, the shard may have
// rows that another shard owns. Then the part gets a text that leaves these rows out.
func (s *sender) owned(t *router.Template, p part) (part, error) {
	foreign := s.stmt.snap.ForeignOf(s.cluster.Snapshot(), p.shard)
	if len(foreign) == 0 {
		return p, nil
	}
	o, err := t.Owned(p.sql, foreign)
	if err != nil {
		return p, err
	}
	if !o.Changed() {
		return p, nil
	}
	p.sql = o.SQL
	p.restore = func(e *wire.Error) { e.Position = o.Position(e.Position) }
	if p.statement != nil {
		p.statement = p.statement.As(o.SQL)
	}
	return p, nil
}

// ownedLines says from which shards a statement leaves out rows that another shard owns.
func (s *explainer) ownedLines(t *router.Template, shards []topology.ShardID) (lines []string) {
	guarded, refused := t.Guarded()
	if !guarded {
		return nil
	}
	for _, shard := range shards {
		foreign := s.stmt.snap.ForeignOf(s.cluster.Snapshot(), shard)
		switch {
		case len(foreign) == 0:
		case refused != nil:
			return refusedLines(refused)
		default:
			lines = append(lines, fmt.Sprintf("Left out on %s: the rows that count on another shard (key ranges: %d)", s.shardName(shard), len(foreign)))
		}
	}
	return lines
}

// restored changes an error about SQL of the proxy's own into one about the client's text, by part.restore.
func restored(err error, restore func(*wire.Error)) error {
	var e *serverError
	if restore != nil && errors.As(err, &e) {
		restore((*wire.Error)(e))
	}
	return err
}
