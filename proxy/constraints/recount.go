package constraints

import (
	"context"
	"slices"

	"shardproxy/wire"
)

// Recount is what the reports of existing rows have shown during one schema change.
type Recount struct {
	parentless []wantedKey // keys for which no parent was found
}

// ExpectAsWritten says whether the shards run only the client's text for a schema change.
func (s *Settler) ExpectAsWritten(asWritten bool) {
	s.changes.onEachCopy = asWritten && s.changes.cascades
}

// CheckParents returns the error for the first row without a parent, or nil.
func (s *Settler) CheckParents(r *Recount) (err error) {
	for i := 0; i < len(r.parentless) && err == nil; i++ {
		w := r.parentless[i]
		w.Known, w.old = true, true
		_, err = s.orphanError(&w)
	}
	return err
}

// SettleExisting calls report, by which the shards report the existing rows as if they were new, and settles the reports.
// reword changes the error of a unique value that is taken.
func (s *Settler) SettleExisting(ctx context.Context, r *Recount, report func() error, reword func(*wire.Error)) error {
	s.changes.reports, s.changes.recounts = true, true
	defer func() { s.changes.recounts = false }()
	for _, b := range s.branches.All {
		if b.Begun {
			s.ListenFor(b)
		}
	}
	before := len(s.open.wanted)
	err := s.settle(ctx, report(), s.out.Position(), reword)
	r.parentless = append(r.parentless, s.open.wanted[before:]...)
	return err
}

// SettleBesideWrites is SettleExisting for rows that clients may change meanwhile. As in PostgreSQL, it locks no parent that is known to have children.
// A parent that was not found may just have been deleted with its children, so it counts as missing only if a second pass misses it too.
func (s *Settler) SettleBesideWrites(ctx context.Context, r *Recount, report func() error) error {
	s.changes.validates = true
	defer func() { s.changes.validates = false }()
	before := len(r.parentless)
	if err := s.SettleExisting(ctx, r, report, func(*wire.Error) {}); err != nil || len(r.parentless) == before {
		return err
	}
	missed := make(map[[2]string]bool)
	for _, w := range r.parentless[before:] {
		missed[[2]string{w.keys, string(w.Key)}] = true
	}
	r.parentless = r.parentless[:before]
	err := s.SettleExisting(ctx, r, report, func(*wire.Error) {})
	again := slices.DeleteFunc(r.parentless[before:], func(w wantedKey) bool { return !missed[[2]string{w.keys, string(w.Key)}] })
	r.parentless = r.parentless[:before+len(again)]
	return err
}
