package execute

import (
	"context"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runWritten runs a router.Run.
func (x *executor) runWritten(ctx context.Context, out *Sink) (string, error) {
	t := x.Template
	if len(x.Shards) > 1 && !t.Routing.Combine && t.Kind != router.All {
		if t.Refusal.Reason != nil {
			return "", t.Refusal.Reason
		}
		return "", wire.Errorf(wire.CodeFeatureNotSupported, "this statement does not run on several shards")
	}
	fragments, err := x.splitEarly()
	if err != nil {
		return "", err
	}
	needs := Needs{Template: t, Shards: x.Shards, Writes: batchOf(t, nil).Writes}
	return x.shards.Transact(ctx, needs, func() (string, error) { return x.sendWritten(ctx, fragments, out, false) })
}

// splitEarly returns the fragments of the client's INSERT, and nil for other statements. Splitting may need a look-up, after which the statement begins
// anew. That is only possible before Shards.Transact.
func (x *executor) splitEarly() ([]Fragment, error) {
	if x.Nested || x.Template.Kind != router.Insert {
		return nil, nil
	}
	return x.Fragments(x.shards.State())
}

// sendWritten has each shard run its fragment of the statement as it is written. It makes the fragments if there are none. guessed is Batch.Guessed.
func (x *executor) sendWritten(ctx context.Context, fragments []Fragment, out *Sink, guessed bool) (tag string, err error) {
	if fragments == nil {
		if fragments, err = x.Fragments(x.shards.State()); err != nil {
			return "", err
		}
	}
	if err := x.refuseNow(ctx); err != nil {
		return "", err
	}
	if fragments, err = x.lockFirst(ctx, fragments); err != nil {
		return "", err
	}
	fragments[0].Heads, out.Describes = out.Describes, false
	b := batchOf(x.Template, fragments)
	b.Guessed = guessed
	return x.shards.Send(ctx, b, out)
}

// batchOf says how the shards run their fragments of a statement as it is written.
func batchOf(t *router.Template, fragments []Fragment) Batch {
	b := Batch{Fragments: fragments, Writes: t.Traits.Write || t.Kind == router.All, Reads: t.Routing.Reads}
	switch {
	case t.Kind == router.All:
		b.Order = MustAgree
	case !t.Traits.Write:
		b.Order = InWaves
	case t.Kind == router.Insert && t.Traits.Returns && !t.InTurn():
		b.Order = ErrorsFirst
	case t.Kind == router.Insert && t.InTurn(), t.LocksInTurn():
		b.Order = InTurn
	}
	for i := 0; i < len(fragments) && t.IsQuery(); i++ {
		fragments[i].Effect = readingEffect(t)
	}
	return b
}

// readingEffect returns the Effect of a query that is a part of a statement.
func readingEffect(t *router.Template) Effect {
	if t.Traits.Write {
		return Locks
	}
	return Reads
}

// Fragments returns what each shard runs of the statement as it is written. For INSERT that is a text with the shard's own rows.
func (st *Statement) Fragments(state State) (fragments []Fragment, err error) {
	if st.Template.Kind == router.Insert {
		fragments, err = st.insertFragments(state)
	} else {
		fragments = make([]Fragment, len(st.Shards))
		for i := 0; i < len(fragments) && err == nil; i++ {
			if fragments[i] = st.AsWritten(st.Shards[i]); len(fragments) > 1 {
				err = fragments[i].LeaveOutCopies(st.Template, state)
			}
		}
	}
	for i := 0; i < len(fragments) && st.Nested; i++ {
		fragments[i].Restore = NoPosition
	}
	return fragments, err
}

// AsWritten returns the whole statement for one shard.
func (st *Statement) AsWritten(shard topology.ShardID) Fragment {
	f := Fragment{Shard: shard, SQL: st.SQL}
	if st.Bind != nil {
		f.Prepared, f.Bind = st.Prepared, st.Bind.Rest
	}
	if d := st.Template.DDL; d != nil && d.Instead != "" {
		if f.SQL = d.Instead; f.Prepared != nil {
			f.Prepared = &backend.Statement{SQL: d.Instead}
		}
	}
	return f
}

// LeaveOutCopies adds a condition to the text of a statement for several shards, if the fragment's shard may have unowned rows. The condition hides them.
func (f *Fragment) LeaveOutCopies(t *router.Template, state State) error {
	copies := state.copiesOn(f.Shard)
	if len(copies) == 0 {
		return nil
	}
	o, refused := t.Owned(f.SQL, copies)
	if refused != nil {
		return refused
	}
	f.rewrite(o)
	return nil
}

// rewrite replaces the text of a fragment.
func (f *Fragment) rewrite(o router.Owned) {
	if !o.Changed() {
		return
	}
	before := f.Restore
	f.SQL, f.Restore = o.SQL, func(e *wire.Error) {
		if e.Position = o.Position(e.Position); before != nil {
			before(e)
		}
	}
	if f.Prepared != nil {
		f.Prepared = f.Prepared.As(o.SQL)
	}
}

func (st *Statement) insertFragments(state State) ([]Fragment, error) {
	pieces, refused := st.Template.Split(state.Snap, state.Args)
	if refused != nil {
		return nil, refused
	}
	fragments, err := st.fragmentsOf(pieces)
	if err == nil {
		fragments[0].Trial, err = st.fragmentsOf(st.Template.Joined(state.Args, pieces))
	}
	return fragments, err
}

// fragmentsOf binds the pieces of an INSERT.
func (st *Statement) fragmentsOf(pieces []router.Piece) (fragments []Fragment, err error) {
	for _, p := range pieces {
		f := Fragment{Shard: p.Shard, SQL: p.SQL, Rows: p.Rows}
		f.Restore = func(e *wire.Error) {
			if e.Position > 0 {
				e.Position = p.Position(e.Position)
			}
		}
		if st.Bind != nil {
			if f.Bind, err = st.Bind.Subset(nil, p.Params); err != nil {
				return nil, wire.AsProtocol(err)
			}
			f.Prepared = &backend.Statement{SQL: p.SQL, Types: subset(st.Bind.Types, p.Params)}
		}
		fragments = append(fragments, f)
	}
	return fragments, nil
}

// NoPosition is Fragment.Restore for SQL that the client does not have.
func NoPosition(e *wire.Error) { e.Position = 0 }
