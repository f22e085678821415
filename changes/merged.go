package changes

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire"
	"shardproxy/wire/wal"
)

const (
	roundEvery     = 10 * time.Millisecond // each Round is a commit on the first shard
	confirmEvery   = 50 * time.Millisecond // storing a confirmed position is a commit, too
	idleLeast      = 100 * time.Millisecond
	idleMost       = 10 * time.Second // between two Rounds without a transaction; the pause doubles from idleLeast
	checkpointsMax = 1 << 10
)

// merger runs the one stream over all shards. It plays the stored Rounds, and at their end plans and stores further ones.
type merger struct {
	*run
	order
	stream slots.Stream
	snap   *topology.Snapshot // for whose shards there are sources
	cut    slots.Cut          // at the end of the last Round. Its map is never changed
	skip   wal.LSN            // the consumer has the transactions before this position

	checkpoints []checkpoint
	storedAt    time.Time // when stream.Confirmed was stored
}

// checkpoint says where reading can begin again once the consumer has confirmed a position. restart lies before each transaction of which a part lies behind
// that position. So a part that is read without the part that has decided was never sent.
type checkpoint struct {
	at      wal.LSN
	restart slots.Cut
}

func (r *run) merged(ctx, working context.Context) (err error) {
	m := &merger{run: r, order: newOrder()}
	r.arrived = m.arrive
	if m.stream, err = r.loadStream(ctx, r.command.slot); errors.Is(err, slots.ErrNoStream) {
		return wire.Errorf(wire.CodeUndefinedObject, "replication slot \"%s\" does not exist", r.command.slot).
			WithHint("For the replication slot of one shard, connect to the database %s@SHARD.", r.Database)
	} else if err != nil {
		return err
	}
	m.cut = m.stream.Restart
	opened := m.openSources(ctx, working)
	// An earlier connection of the consumer stores its last position while it ends, and then confirms it to the shards.
	now, err := r.loadStream(ctx, r.command.slot)
	switch {
	case err != nil:
		return err
	case now.Confirmed != m.stream.Confirmed || now.Restart.At != m.cut.At:
		return wire.Errorf(wire.CodeObjectInUse, "replication slot \"%s\" is active for another connection", r.command.slot).WithHint("Try again.")
	case opened != nil:
		return opened
	}
	m.skip = max(m.stream.Confirmed, r.command.from)
	if err = r.begin(m.skip, func() {}); err == nil {
		err = m.playAll(ctx, working)
	}
	last, cancel := context.WithTimeout(context.WithoutCancel(ctx), backend.Farewell)
	defer cancel()
	m.storedAt = time.Time{}
	_ = m.confirm(last) // without it, the consumer gets some transactions again, as after a crash
	return err
}

// openSources follows the map: it starts the streams of new shards, and ends those of shards that have gone.
func (m *merger) openSources(ctx, working context.Context) error {
	snap := m.cluster.Snapshot()
	if m.snap != nil && snap.Epoch == m.snap.Epoch {
		return nil
	}
	m.snap = snap
	for name, s := range m.byShard {
		if _, there := snap.ShardByName(name); !there {
			s.gone = true
			delete(m.byShard, name)
		}
	}
	if err := m.linkAll(ctx, snap); err != nil {
		return err
	}
	for _, l := range m.links {
		if m.byShard[l.shard.Name] == nil {
			if err := m.openSource(ctx, working, l); err != nil {
				return err
			}
		}
	}
	return nil
}

func (m *merger) openSource(ctx, working context.Context, l *link) error {
	rows, err := l.rows(slotSQL(m.slotOn(l, m.stream.Name)))
	if err != nil {
		return err
	}
	if m.listened != nil { // the shard has joined since the stream began
		stream, err := m.loadStream(ctx, m.stream.Name)
		if err != nil {
			return err
		}
		m.stream.Starts = stream.Starts
	}
	start, known := m.stream.Starts[l.shard.Name]
	if m.stream.Follows != "" { // the Rounds have the leader's names
		leader, err := m.loadStream(ctx, m.stream.Follows)
		if err != nil {
			return err
		}
		start.WAL = leader.Starts[l.shard.Name].WAL
	}
	from := max(start.LSN, m.cut.WALs[start.WAL])
	if confirmed, usable := slotState(rows); !known || !usable || confirmed > from {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "replication slot \"%s\" has lost changes of shard %s", m.stream.Name, l.shard.Name).
			WithDetail("The shard has had a failover, has reached a limit on its log, or was added without the replication slot.").
			WithHint("Copy that shard again: connect to the database %s@%s, drop replication slot \"%s\" if it is there, and make it with a snapshot. "+
				"Then this stream goes on.",
				m.Database, l.shard.Name, m.slotOn(l, m.stream.Name))
	}
	s, err := m.open(working, l, start, from)
	if err != nil {
		return err
	}
	m.add(s)
	return nil
}

// playAll plays Rounds until the stream ends.
func (m *merger) playAll(ctx, working context.Context) error {
	owner := m.stream.Name
	if m.stream.Follows != "" {
		owner = m.stream.Follows
	}
	for {
		rounds, err := slots.Rounds(ctx, askFirst(m.cluster), owner, m.cut.At)
		switch {
		case err != nil:
			return err
		case len(rounds) == 0 && m.stream.Follows == "":
			return m.lead(ctx, working)
		case len(rounds) == 0:
			if err = m.rest(ctx, confirmEvery); err == nil {
				err = m.confirm(ctx)
			}
		}
		for i := 0; i < len(rounds) && err == nil; i++ {
			for err == nil && m.cluster.Snapshot().Epoch < rounds[i].Epoch { // the Round may have pieces of a shard that this proxy does not know yet
				err = m.wait(ctx, idleLeast)
			}
			if err == nil {
				err = m.openSources(ctx, working)
			}
			if err == nil {
				err = m.play(ctx, rounds[i])
			}
		}
		if err != nil {
			return err
		}
	}
}

// lead plans, stores and plays further Rounds. Only the proxy that reads the replication slots can do that.
func (m *merger) lead(ctx, working context.Context) error {
	for last, idle := time.Now(), idleLeast; ; {
		if err := m.openSources(ctx, working); err != nil {
			return err
		}
		pieces, busy := m.plan(m.cut, time.Since(last) > idle)
		for _, s := range m.sources {
			if s.lacks != nil {
				if err := m.probe(ctx, s.lacks, s.waitsFor); err != nil {
					return err
				}
			}
		}
		if len(pieces) == 0 {
			if err := m.wait(ctx, m.patience(idle)); err != nil {
				return err
			}
			if err := m.confirm(ctx); err != nil {
				return err
			}
			continue
		}
		if last, idle = time.Now(), min(2*idle, idleMost); busy {
			idle = idleLeast
		}
		round := slots.Round{Base: m.cut.At, Epoch: m.snap.Epoch, Pieces: pieces}
		if err := slots.Append(ctx, askFirst(m.cluster), m.stream.Name, round); err != nil {
			return err
		}
		if err := m.play(ctx, round); err != nil {
			return err
		}
		if err := sleep.For(ctx, time.Until(last.Add(roundEvery))); err != nil {
			return err
		}
		if err := m.collect(ctx); err != nil {
			return err
		}
	}
}

// patience returns how long lead may wait without news.
func (m *merger) patience(idle time.Duration) time.Duration {
	if len(m.joints) > 0 || wal.LSN(m.consumer.confirmed.Load()) > m.stream.Confirmed {
		return confirmEvery
	}
	return min(idle, time.Second)
}

// play sends the transactions of a Round.
func (m *merger) play(ctx context.Context, round slots.Round) error {
	if round.Base != m.cut.At {
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "the order of replication slot \"%s\" is lost at %s", m.stream.Name, m.cut.At).
			WithHint("Drop the replication slot, make it again, and copy all tables again.")
	}
	cut := slots.Cut{At: m.cut.At, WALs: maps.Clone(m.cut.WALs)}
	for _, p := range round.Pieces {
		from := cut.WALs[p.WAL]
		to := from + wal.LSN(p.Length)
		if s := m.byWAL[p.WAL]; s != nil { // otherwise the shard has left, or was copied again
			if err := m.playPiece(ctx, s, to, cut.At-from); err != nil {
				return err
			}
		}
		cut.At, cut.WALs[p.WAL] = cut.At+wal.LSN(p.Length), to
	}
	m.cut = cut
	m.consumer.position = max(m.consumer.position, cut.At)
	if len(m.checkpoints) == checkpointsMax { // while the consumer does not confirm, keep only every second checkpoint
		for i := range checkpointsMax / 2 {
			m.checkpoints[i] = m.checkpoints[2*i+1]
		}
		m.checkpoints = m.checkpoints[:checkpointsMax/2]
	}
	m.checkpoints = append(m.checkpoints, checkpoint{cut.At, m.restart(cut)})
	if err := m.consumer.flush(); err != nil {
		return err
	}
	if err := m.collect(ctx); err != nil {
		return err
	}
	return m.confirm(ctx)
}

// playPiece sends the transactions of a source that end up to a position of its WAL. shift turns their positions into those of the stream.
func (m *merger) playPiece(ctx context.Context, s *source, to, shift wal.LSN) error {
	for {
		if len(s.queue) == 0 {
			if s.reached >= to || s.gone {
				return nil
			}
			if err := m.wait(ctx, time.Second); err != nil {
				return err
			}
			continue
		}
		t := s.queue[0]
		if t.end > to {
			return nil
		}
		if t.part.Kind == marker.Decides {
			if err := m.awaitParts(ctx, t); err != nil {
				return err
			}
		}
		if parts := m.pass(t, m.cut); len(parts) > 0 && t.commit+shift >= m.skip {
			if err := m.consumer.send(parts, stamp{commit: t.commit + shift, end: t.end + shift, merged: true}); err != nil {
				return err
			}
		}
		s.pop()
	}
}

// awaitParts reads ahead until each other part of a transaction is there, or is known not to come.
func (m *merger) awaitParts(ctx context.Context, t *transaction) error {
	for _, shard := range t.part.Shards {
		for !m.decided(t, shard) {
			s := m.byShard[shard]
			s.setDemand(true)
			err := m.probe(ctx, t.joint, s)
			if err == nil {
				err = m.wait(ctx, probeAfter)
			}
			if s.setDemand(false); err != nil {
				return err
			}
		}
	}
	return nil
}

// probe asks a shard whether a part that has not come for some time can still come. The answer holds for all transactions that are known now.
func (m *merger) probe(ctx context.Context, j *joint, s *source) error {
	if j.bounds[s] != 0 || time.Since(j.since) < probeAfter || time.Since(s.probed) < probeAfter {
		return nil
	}
	s.probed = time.Now()
	shard := ask(m.cluster, &s.shard)
	waiting, err := prepared(ctx, shard)
	if err != nil {
		return err
	}
	at, err := slots.WriteMarker(ctx, shard, marker.Probe)
	if err == nil {
		m.bound(s, at, waiting)
	}
	return err
}

// confirm stores what the consumer has confirmed, and then tells the shards.
func (m *merger) confirm(ctx context.Context) error {
	at := min(wal.LSN(m.consumer.confirmed.Load()), m.consumer.position)
	passed, _ := slices.BinarySearchFunc(m.checkpoints, at, func(c checkpoint, at wal.LSN) int {
		if c.at <= at {
			return -1
		}
		return 1
	})
	if at < m.stream.Confirmed || at == m.stream.Confirmed && passed == 0 || time.Since(m.storedAt) < confirmEvery {
		return nil
	}
	restart := m.stream.Restart
	if passed > 0 {
		restart = m.checkpoints[passed-1].restart
	}
	if err := slots.Confirm(ctx, askFirst(m.cluster), m.stream.Name, at, restart); err != nil {
		return err
	}
	m.stream.Confirmed, m.stream.Restart, m.storedAt, m.checkpoints = at, restart, time.Now(), slices.Delete(m.checkpoints, 0, passed)
	for _, s := range m.byShard {
		if at := restart.WALs[s.start.WAL]; at > s.start.LSN {
			s.confirm(at)
		}
	}
	return nil
}
