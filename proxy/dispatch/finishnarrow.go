package dispatch

import (
	"context"
	"errors"
	"slices"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// narrowingMax bounds the bytes of the values by which an input is narrowed: each of its shards is sent all of them. With more, the whole input is read.
const narrowingMax = 1 << 20

// narrowed is the narrowed input that is being read.
type narrowed struct {
	router.ParamSource // the client's
	form               *router.Input
	values             []byte // an array, as text
}

func (n *narrowed) isValues(i int) bool { return i == n.form.Params[len(n.form.Params)-1] }

// Param gives the values behind the client's parameters.
func (n *narrowed) Param(i int) (value []byte, binary, null, ok bool) {
	if n.isValues(i) {
		return n.values, false, false, true
	}
	return n.ParamSource.Param(i)
}

// ParamType declares no type for the values: the text has a cast.
func (n *narrowed) ParamType(i int) uint32 {
	if n.isValues(i) {
		return 0
	}
	return n.ParamSource.ParamType(i)
}

// narrowings gives the inputs that are read after the others. In some client encodings a byte of a character looks like a backslash, so arrays cannot be written.
func (s *Finisher) narrowings(f *router.Finish) []router.Narrowing {
	if s.Parameters.Foreign {
		return nil
	}
	return f.Narrowings
}

// pullNarrowed collects the rows of the narrowed inputs, one input after another. The rows of all others are there.
func (s *Finisher) pullNarrowed(ctx context.Context, w *Finishing) error {
	list := s.narrowings(w.f)
	if len(list) == 0 {
		return nil
	}
	if err := s.Answers.Receive(w.First); err != nil {
		return err
	}
	settings, used := w.First.Rows, w.Shards // lastStep checks the settings
	defer func() { w.First.Rows, w.Shards, w.narrowed = settings, used, nil }()
	for _, n := range list {
		if err := s.placeNarrowed(ctx, w, n); err != nil {
			return err
		}
		used = slices.Compact(slices.Sorted(slices.Values(slices.Concat(used, w.Shards))))
		if w.into == nil {
			if err := s.several.admit(ctx, w.T, used, s.Tx.Open); err != nil {
				return err
			}
		}
		for i := range w.inputs {
			w.inputs[i].Shards = nil
		}
		w.inputs[n.Input].Shards = w.Shards
		if err := s.pull(ctx, w); err != nil {
			return err
		}
	}
	return nil
}

// placeNarrowed sets w.narrowed and w.Shards for an input. The statement cannot be planned anew by now, so all shards are asked where it would have to be.
func (s *Finisher) placeNarrowed(ctx context.Context, w *Finishing, n router.Narrowing) error {
	values := w.valuesOf(n.Values)
	if w.narrowed, w.Shards = nil, nil; values == nil {
		return nil
	}
	client, _ := w.client()
	args := router.Args{SQL: w.SQL, Params: client, IgnoresHold: s.IgnoresHold, Entries: &s.Stmt.Entries}
	all, _ := w.f.Inputs[n.Input].Shards(s.Stmt.Snap, &args, nil)
	if w.Shards = all; len(values) > narrowingMax {
		return nil
	}
	w.narrowed = &narrowed{client, n.Form, values}
	args.Params = w.narrowed
	if s.Reads.Now.From != topology.ReadUnset { // entries are read on primaries, which would take the place of the replicas in use
		args.Entries = nil
	}
	place := func() error {
		shards, refused := n.Form.Shards(s.Stmt.Snap, &args, nil)
		if refused != nil {
			return refused
		}
		w.Shards = shards
		return nil
	}
	if args.Entries == nil {
		_ = place()
		return nil
	}
	if err := s.Planner.LookedUp(ctx, place); !errors.As(err, new(*router.Error)) {
		return err
	}
	s.Stmt.Entries.Take()
	return nil
}

// valuesOf gives the distinct values of some columns as the text of an array, nil if there is none but NULL.
func (w *Finishing) valuesOf(columns []router.Column) (array []byte) {
	seen := map[string]bool{}
	separator := byte('{')
	for _, c := range columns {
		rows := &w.inputs[c.Input]
		if rows.Rows == 0 {
			continue
		}
		for left := rows.Columns[c.Number]; len(left) > 0 && len(array) <= narrowingMax; {
			e := session.Element(&left)
			if null := e[0] == 0xff; null || seen[string(e)] {
				continue
			}
			seen[string(e)] = true
			array, separator = append(array, separator, '"'), ','
			for _, b := range e[4:] {
				if b == '"' || b == '\\' {
					array = append(array, '\\')
				}
				array = append(array, b)
			}
			array = append(array, '"')
		}
	}
	if array == nil {
		return nil
	}
	return append(array, '}')
}
