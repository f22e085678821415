package sequence

import (
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// History is what a session has drawn from sequences. It outlives transactions.
type History struct {
	current map[string]int64            // the value of currval, by sequence
	schemas map[string]*topology.Schema // the schema in which each of these sequences was drawn from
	blocks  map[string]*block           // by sequence
	last    string                      // the sequence whose number lastval gives, "" for none, or lastOfTemporary
}

// lastOfTemporary says that the backend which has the session's temporary sequences knows lastval.
const lastOfTemporary = topology.TemporarySchema

// Backend runs a query on one backend of the session.
type Backend func(sql string) ([][]string, error)

// ErrNoLast is PostgreSQL's error for lastval before the first nextval.
func ErrNoLast() error {
	return wire.Errorf(wire.CodeObjectNotInPrerequisite, "lastval is not yet defined in this session")
}

// Discard is DISCARD SEQUENCES.
func (s *Numbers) Discard() { s.History, s.locked = History{}, nil }

// Follow notes what a statement has done to sequences, as far as its plan tells.
func (s *Numbers) Follow(t *router.Template) {
	if t.Effects.Sets {
		s.History.blocks = nil
		if shared := s.session.ProxyBlocks(); shared != nil {
			shared.EndAll()
			s.session.EndPeerBlocks()
		}
	}
	if t.State.TemporaryNumbers {
		s.History.last = lastOfTemporary
	}
}

// Learn notes the numbers that a statement has drawn by itself from some sequences, on a backend of the first shard.
func (s *Numbers) Learn(sequences []string, ask Backend) error {
	drawn, err := s.drawnOn(sequences, ask)
	for name, number := range drawn {
		s.note(name, number)
	}
	return err
}

// drawnOn returns currval of some sequences on a backend, and notes which of them gave lastval.
func (s *Numbers) drawnOn(names []string, ask Backend) (map[string]int64, error) {
	if len(names) == 0 {
		return nil, nil
	}
	list := make([]string, len(names))
	for i, name := range names {
		list[i] = backend.Literal(name)
		s.endBlocks(name) // the statement may have drawn later numbers, or called setval
	}
	// Only a block of DO can go on after the error that a sequence was not used. DO gives no rows, so a setting carries the result.
	const setting = "'shardproxy.numbers'"
	body := "DECLARE s text; v text := ''; BEGIN FOREACH s IN ARRAY ARRAY[" + strings.Join(list, ", ") + "]::pg_catalog.text[] LOOP " +
		"BEGIN v := v || pg_catalog.currval(s::pg_catalog.regclass) || ' ' || s || pg_catalog.chr(1); EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP; " +
		"BEGIN v := v || pg_catalog.lastval(); EXCEPTION WHEN OTHERS THEN NULL; END; PERFORM pg_catalog.set_config(" + setting + ", v, false); END"
	if _, err := ask("DO " + backend.Literal(body)); err != nil {
		return nil, err
	}
	rows, err := ask("SELECT pg_catalog.current_setting(" + setting + ")")
	if err != nil {
		return nil, err
	}
	parts := strings.Split(rows[0][0], "\x01")
	latest, drawn := parts[len(parts)-1], make(map[string]int64)
	for _, part := range parts[:len(parts)-1] {
		number, name, _ := strings.Cut(part, " ")
		n, err := strconv.ParseInt(number, 10, 64)
		if err != nil {
			return nil, err
		}
		if drawn[name] = n; number == latest {
			s.History.last = name
		}
	}
	return drawn, nil
}

// note notes the value of currval for a sequence.
func (s *Numbers) note(sequence string, number int64) {
	if s.History.current == nil {
		s.History.current = make(map[string]int64)
	}
	if s.History.schemas == nil {
		s.History.schemas = make(map[string]*topology.Schema)
	}
	s.History.current[sequence], s.History.schemas[sequence] = number, s.session.Schema()
}

// isDropped reports whether a sequence was dropped since the session has drawn from it.
func (s *Numbers) isDropped(sequence string) bool {
	return s.session.Schema().HasDropped(s.History.schemas[sequence], sequence)
}
