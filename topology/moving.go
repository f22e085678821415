package topology

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// These are limits of the moves in a map.
const (
	MovingMax       = 1 << 10
	MovingRangesMax = 1 << 14 // of one move
)

// Moving describes a move under way. Rows of its key ranges may be on both shards. Only the rows on the owner count.
// The map has the Moving from before the first row is copied until after the last row is deleted.
type Moving struct {
	ID             int64 // of the move
	Source, Target string
	Ranges         []KeyRange // in order, without overlap; Shard does not matter
	Hold           Epoch      // 0: no hold. Otherwise new work for the ranges waits, and all other work gets at least this epoch as its stamp
}

// SetMoving adds a move to the map, or changes what the map says of it.
type SetMoving struct{ Moving Moving }

// EndMoving removes a move from the map: each row is on one shard only.
type EndMoving struct{ ID int64 }

func (c SetMoving) String() string {
	m := &c.Moving
	ranges := make([]string, len(m.Ranges))
	for i, r := range m.Ranges {
		ranges[i] = r.String()
	}
	s := fmt.Sprintf("move %d is under way from shard %s to %s", m.ID, m.Source, m.Target)
	if m.Hold != 0 {
		s = fmt.Sprintf("move %d from shard %s to %s holds its ranges, for epoch %d", m.ID, m.Source, m.Target, m.Hold)
	}
	return s + ": " + strings.Join(ranges[:min(len(ranges), 5)], " ")
}

func (c EndMoving) String() string { return fmt.Sprintf("move %d has ended", c.ID) }

func (c SetMoving) apply(d *draft) error {
	if err := d.checkMoving(&c.Moving); err != nil {
		return err
	}
	list := d.mutableMoving()
	i, found := findMoving(list, c.Moving.ID)
	switch {
	case found && list[i].sum() == c.Moving.sum():
		return errors.New("the map says so already")
	case found:
		d.sum -= list[i].sum()
		list[i] = c.Moving
	case len(list) >= MovingMax:
		return fmt.Errorf("more than %d moves are under way", MovingMax)
	default:
		list = slices.Insert(list, i, c.Moving)
	}
	d.sum += c.Moving.sum()
	d.moving = list
	return nil
}

func (c EndMoving) apply(d *draft) error {
	list := d.mutableMoving()
	i, found := findMoving(list, c.ID)
	if !found {
		return fmt.Errorf("there is no move %d under way", c.ID)
	}
	d.sum -= list[i].sum()
	d.moving = slices.Delete(list, i, i+1)
	return nil
}

func findMoving(list []Moving, id int64) (int, bool) {
	return slices.BinarySearchFunc(list, id, func(m Moving, id int64) int { return cmp.Compare(m.ID, id) })
}

// Lists reports whether s has exactly this move.
func (s *Snapshot) Lists(m *Moving) bool {
	i, found := findMoving(s.moving, m.ID)
	return found && s.moving[i].sum() == m.sum()
}

// checkMoving returns an error if a move does not fit s. It does not look for ranges that overlap with those of other
// moves.
func (s *Snapshot) checkMoving(m *Moving) error {
	switch {
	case m.ID <= 0:
		return errors.New("a move has a number above 0")
	case m.Source == m.Target:
		return errors.New("a move has two shards")
	case len(m.Ranges) == 0 || len(m.Ranges) > MovingRangesMax:
		return fmt.Errorf("a move has 1 to %d ranges, not %d", MovingRangesMax, len(m.Ranges))
	}
	for _, name := range []string{m.Source, m.Target} {
		if _, ok := s.ShardByName(name); !ok {
			return fmt.Errorf("there is no shard %q", name)
		}
	}
	for i, r := range m.Ranges {
		switch {
		case r.End <= r.Start && r.End != 0:
			return fmt.Errorf("the range %v is empty", r)
		case i > 0 && (m.Ranges[i-1].End == 0 || r.Start < m.Ranges[i-1].End):
			return fmt.Errorf("the ranges %v and %v are not in order", m.Ranges[i-1], r)
		}
	}
	return nil
}

func (m *Moving) sum() uint64 { return spread(uint64(HashText(m.append([]byte{'m'})))) }

func (m *Moving) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(m.ID))
	dst = appendString(appendString(dst, m.Source), m.Target)
	dst = binary.AppendUvarint(dst, uint64(m.Hold))
	dst = binary.AppendUvarint(dst, uint64(len(m.Ranges)))
	for _, r := range m.Ranges {
		dst = appendHash(appendHash(dst, r.Start), r.End)
	}
	return dst
}

func (d *decoder) moving() Moving {
	m := Moving{ID: int64(d.uvarint()), Source: d.text(), Target: d.text(), Hold: Epoch(d.uvarint())}
	m.Ranges = make([]KeyRange, d.count(MovingRangesMax, 16))
	for i := range m.Ranges {
		m.Ranges[i] = KeyRange{Start: KeyHash(d.uint64()), End: KeyHash(d.uint64())}
	}
	return m
}

// movingIndex answers the questions of sessions about the moves under way. It is nil if there are none.
type movingIndex struct {
	stamp   Epoch                  // see Snapshot.Stamp
	held    []KeyRange             // in order
	foreign map[ShardID][]KeyRange // see Snapshot.Foreign
}

// indexMoving makes the index from the moves and the ranges. A key hash may be in one move only.
func (s *Snapshot) indexMoving() error {
	s.movings = nil
	if len(s.moving) == 0 {
		return nil
	}
	x := &movingIndex{foreign: make(map[ShardID][]KeyRange)}
	var all []KeyRange
	for i := range s.moving {
		m := &s.moving[i]
		all = append(all, m.Ranges...)
		if m.Hold != 0 {
			x.held, x.stamp = append(x.held, m.Ranges...), max(x.stamp, m.Hold)
		}
		for _, name := range []string{m.Source, m.Target} {
			id, ok := s.ShardByName(name)
			if !ok {
				return fmt.Errorf("move %d names the unknown shard %q", m.ID, name)
			}
			for _, r := range m.Ranges {
				x.foreign[id] = append(x.foreign[id], s.notOwned(id, r)...)
			}
		}
	}
	byStart := func(a, b KeyRange) int { return cmp.Compare(a.Start, b.Start) }
	slices.SortFunc(all, byStart)
	for i := 1; i < len(all); i++ {
		if all[i-1].End == 0 || all[i].Start < all[i-1].End {
			return fmt.Errorf("the range %v is in two moves", all[i])
		}
	}
	slices.SortFunc(x.held, byStart)
	for _, list := range x.foreign {
		slices.SortFunc(list, byStart)
	}
	s.movings = x
	return nil
}

// notOwned returns the parts of r that the shard does not own.
func (s *Snapshot) notOwned(id ShardID, r KeyRange) (parts []KeyRange) {
	for i, _ := RangeAt(s.ranges, r.Start); i < len(s.ranges); i++ {
		own := s.ranges[i]
		if r.End != 0 && own.Start >= r.End {
			break
		}
		if own.Shard == id {
			continue
		}
		parts = AppendJoined(parts, KeyRange{Start: max(own.Start, r.Start), End: min(own.End-1, r.End-1) + 1, Shard: own.Shard})
	}
	return parts
}

// Moving returns the moves under way, by number. The caller must not change them.
func (s *Snapshot) Moving() []Moving { return s.moving }

// InCutover reports whether a shard is about to lose or to get keys that are held.
func (s *Snapshot) InCutover(shard string) bool {
	return s.AnyHeld() && slices.ContainsFunc(s.moving, func(m Moving) bool { return m.Hold != 0 && (m.Source == shard || m.Target == shard) })
}

// Loses reports whether a shard is about to lose keys that are held. The cutover waits for sessions that write there.
func (s *Snapshot) Loses(shard string) bool {
	return s.AnyHeld() && slices.ContainsFunc(s.moving, func(m Moving) bool { return m.Hold != 0 && s.Shards[s.Owner(m.Ranges[0].Start)].Name == shard })
}

// Foreign returns the ranges, in order, in which the shard may have unowned rows. A statement without a shard key must leave these rows out.
// For most shards Foreign returns nil.
func (s *Snapshot) Foreign(id ShardID) []KeyRange {
	if s.movings == nil {
		return nil
	}
	return s.movings.foreign[id]
}
