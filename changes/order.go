package changes

import (
	"slices"
	"time"

	"shardproxy/changes/slots"
	twophase "shardproxy/proxy/transaction"
	"shardproxy/shard/marker"
	"shardproxy/wire/wal"
)

// probeAfter is how long a part may be missing before its shard is asked whether it can still come.
const probeAfter = 100 * time.Millisecond

// order decides in which order the transactions of the shards come. It does no I/O.
//
// A transaction over several shards comes where its deciding part is. It follows all that each of its shards had committed before the part there wrote
// its last record, and the other parts hold up their shards until then. A shard that gets key ranges waits for the old owner. Each of these rules
// follows real time, so together they never make a circle.
type order struct {
	sources []*source
	byShard map[string]*source // without those that have gone
	byWAL   map[string]*source
	joints  map[string]*joint // by the name of the transaction
}

// joint is a transaction over several shards, from its first part in a queue until the stream has passed the last one.
type joint struct {
	gid     string
	parts   []*transaction      // the parts in the queues
	bounds  map[*source]wal.LSN // if a source has reached its position here without a part, it has no part
	since   time.Time
	planned bool       // the deciding part has been put in order
	from    *slots.Cut // the beginning of the Round in which the transaction was sent
}

// planning is what order.plan knows of a source.
type planning struct {
	next     int     // index of the first transaction in the queue that is not put in order yet
	planned  wal.LSN // the WAL up to here has been put in order
	waitsFor *source // the source that holds up next; nil: nothing
	lacks    *joint  // set if the reason is that waitsFor has no part of this transaction yet
	probed   time.Time
}

func newOrder() order {
	return order{byShard: make(map[string]*source), byWAL: make(map[string]*source), joints: make(map[string]*joint)}
}

func (o *order) add(s *source) {
	o.sources, o.byShard[s.shard.Name], o.byWAL[s.start.WAL] = append(o.sources, s), s, s
}

// arrive notes a transaction that has come into its queue.
func (o *order) arrive(t *transaction) {
	if t.part.Kind == "" {
		return
	}
	if t.joint = o.joints[t.part.GID]; t.joint == nil {
		t.joint = &joint{gid: t.part.GID, since: time.Now()}
		o.joints[t.part.GID] = t.joint
	}
	t.joint.parts = append(t.joint.parts, t)
}

func (j *joint) on(s *source) *transaction {
	for _, t := range j.parts {
		if t.source == s {
			return t
		}
	}
	return nil
}

// bound notes that all transactions known now have committed on a source before a position, except for those that were still prepared there.
func (o *order) bound(s *source, at wal.LSN, prepared []string) {
	for _, j := range o.joints {
		if j.bounds[s] == 0 && j.on(s) == nil && !slices.Contains(prepared, twophase.GIDOn(j.gid, s.shard.Name)) {
			if j.bounds == nil {
				j.bounds = make(map[*source]wal.LSN)
			}
			j.bounds[s] = at
		}
	}
}

// boundOf returns the position before which the part of t on another source has committed, 0 if that is not known.
func boundOf(t *transaction, other *source) wal.LSN {
	if t.end <= t.source.start.Early && other.start.Settled != 0 {
		return other.start.Settled
	}
	return t.joint.bounds[other]
}

// decided reports whether the part of t on another shard is in its queue, or does not come: it lies before the replication slot, or is lost.
func (o *order) decided(t *transaction, shard string) bool {
	other := o.byShard[shard]
	if other == nil || other.gone || t.joint.on(other) != nil {
		return true
	}
	bound := boundOf(t, other)
	return bound != 0 && other.reached >= bound
}

// ready reports whether t may come next. If not, it notes what its source waits for.
func (o *order) ready(t *transaction) bool {
	s := t.source
	s.waitsFor, s.lacks = nil, nil
	if t.after.Kind != "" {
		if old := o.byShard[t.after.Shards[0]]; old != nil && !old.gone && old.planned < t.after.LSN {
			s.waitsFor = old
			return false
		}
	}
	if t.joint == nil || t.joint.planned {
		return true
	}
	for _, shard := range t.part.Shards {
		other := o.byShard[shard]
		if !o.decided(t, shard) {
			s.waitsFor, s.lacks = other, t.joint
			return false
		}
		if part := t.joint.on(other); part != nil && (t.part.Kind == marker.Part || other.planned < part.last) {
			s.waitsFor = other
			return false
		}
	}
	t.joint.planned = t.part.Kind == marker.Decides
	return true
}

// plan returns the pieces of the next Round, which begins at a cut. busy says that they have a transaction. Without one there are only pieces if idle is true.
// A Round ends with its last transaction, as some consumers only confirm the end of one.
func (o *order) plan(cut slots.Cut, idle bool) (pieces []slots.Piece, busy bool) {
	advance := func(s *source, to wal.LSN) {
		if to <= s.planned {
			return
		}
		if len(pieces) == 0 || pieces[len(pieces)-1].WAL != s.start.WAL {
			pieces = append(pieces, slots.Piece{WAL: s.start.WAL})
		}
		pieces[len(pieces)-1].Length += uint64(to - s.planned)
		s.planned = to
	}
	for _, s := range o.sources {
		s.next, s.planned, s.waitsFor, s.lacks = 0, cut.WALs[s.start.WAL], nil, nil
	}
	var count int
	var last slots.Piece
	for progress := true; progress; {
		progress = false
		for _, s := range o.sources {
			from := s.planned
			for ; s.next < len(s.queue) && o.ready(s.queue[s.next]); s.next++ {
				advance(s, s.queue[s.next].end)
				count, last = len(pieces), pieces[len(pieces)-1]
			}
			if s.next < len(s.queue) {
				advance(s, s.queue[s.next].commit)
			} else {
				advance(s, s.reached)
			}
			progress = progress || s.planned > from
		}
	}
	o.demand()
	switch {
	case count > 0:
		return append(pieces[:count-1], last), true
	case idle:
		return pieces, false
	}
	return nil, false
}

// demand lets a source read beyond its budget if a committed part lies further ahead there, and the source can only go on after that part's transaction.
func (o *order) demand() {
	wanted := make(map[*source]bool)
	for _, s := range o.sources {
		if s.lacks == nil || boundOf(s.queue[s.next], s.waitsFor) == 0 {
			continue
		}
		other := s.waitsFor
		for steps := len(o.sources); other != nil && other != s && steps > 0; steps-- {
			other = other.waitsFor
		}
		wanted[s.waitsFor] = wanted[s.waitsFor] || other == s
	}
	for _, s := range o.sources {
		s.setDemand(wanted[s])
	}
}

// pass returns what the consumer gets at the place of t: t and its other parts, or nothing if t was sent with the part that has decided. from is the
// beginning of the Round.
func (o *order) pass(t *transaction, from slots.Cut) []*transaction {
	j := t.joint
	if j == nil {
		return []*transaction{t}
	}
	if j.parts = slices.DeleteFunc(j.parts, func(part *transaction) bool { return part == t }); len(j.parts) == 0 {
		delete(o.joints, j.gid)
	}
	switch {
	case t.sent:
		return nil
	case t.part.Kind == marker.Part:
		return []*transaction{t}
	}
	j.planned, j.from = true, &from
	parts := []*transaction{t}
	for _, shard := range t.part.Shards { // not in the order of arrival, which differs from run to run
		if part := j.on(o.byShard[shard]); part != nil {
			part.sent, parts = true, append(parts, part)
		}
	}
	return parts
}

// restart returns checkpoint.restart for the end of a Round.
func (o *order) restart(end slots.Cut) slots.Cut {
	for _, j := range o.joints {
		if j.from != nil && j.from.At < end.At {
			end = *j.from
		}
	}
	return end
}
