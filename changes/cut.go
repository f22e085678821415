package changes

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/shard/fence"
	"shardproxy/wire"
	"shardproxy/wire/replication"
)

// The snapshots of a stream's replication slots may each have a part of a crossing, a transaction with rows on several shards.
// Closing the commit gate cannot prevent that: making a replication slot would wait for the crossings that wait at the gate.
// So the first copy reads from a cut that is taken afterwards, and the stream leaves out the transactions that the cut sees:
//
//	WAL of a shard  ──── slots.Start.LSN ──────────────────────── slots.Snapshot.Until ────►
//	                copy                 copy if the cut sees it,                      stream
//	                                     otherwise stream
//
// docs/decisions/0061-reads-take-a-cut.md explains counts and commit gates.

const (
	cutPatience  = 30 * time.Second // outlasts the recovery of a crossing whose proxy has died or hangs
	cutPauseMost = time.Second      // between two attempts, while the commit gates are open; the pause doubles from pollEvery

	// renewSnapshot stands before a query that needs a new snapshot. It keeps the isolation level, and also ends a failed transaction.
	renewSnapshot = "COMMIT AND CHAIN; "
)

// needsCut reports whether the snapshots of a new stream over all shards must be replaced by a cut. It reports false for a command that the shards refuse
// in the state of the transaction.
func (s *session) needsCut(c *command) bool {
	status := s.links[0].status
	return len(s.links) > 1 &&
		(c.snapshot == replication.UseSnapshot && status == 'T' || c.snapshot == replication.ExportSnapshot && status == 'I')
}

// createAtCut makes a replication slot on each link, and leaves the links in transactions whose snapshots are a cut. It fills results, also after an error.
func (s *session) createAtCut(ctx context.Context, c *command, results []made) error {
	if s.exporting = c.snapshot == replication.ExportSnapshot; s.exporting {
		if err := s.runOnAll("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"); err != nil {
			return err
		}
	}
	using := *c
	using.snapshot = replication.UseSnapshot
	if err := s.createOnAll(&using, results); err != nil {
		return err
	}
	snapshots, err := takeCut(ctx, s.links)
	if err != nil {
		return err
	}
	return each(s.links, func(i int) error {
		if results[i].cut = snapshots[i]; !s.exporting {
			return nil
		}
		rows, err := s.links[i].rows("SELECT pg_catalog.pg_export_snapshot()")
		if err == nil {
			results[i].snapshot = rows[0][0]
		}
		return err
	})
}

// endExport ends the transactions that keep an exported cut. As in PostgreSQL, the snapshot lasts until the client's next command.
func (s *session) endExport() error {
	if !s.exporting {
		return nil
	}
	s.exporting = false
	return fatal(s.runOnAll("ROLLBACK"))
}

func (s *session) runOnAll(sql string) error {
	return each(s.links, func(i int) error { return s.links[i].exchange(sql, func([]byte) {}) })
}

// cutShard is the state of one shard while a cut is taken.
type cutShard struct {
	link     *link
	slot     *slots.Snapshot // of the replication slot
	gate     int             // key of the commit gate that the link keeps closed; 0: none
	ended    string          // the count of crossings when none was committing; "": the wait for that has timed out
	snapshot *slots.Snapshot // of this attempt; nil if it cannot be part of the cut
}

// takeCut replaces the snapshots of new replication slots, which the transactions of links use, by a cut. It returns the snapshot of each link.
func takeCut(ctx context.Context, links []*link) ([]*slots.Snapshot, error) {
	shards := make([]cutShard, len(links))
	all := func(step func(*cutShard) error) error {
		return each(shards, func(i int) error { return step(&shards[i]) })
	}
	for i, l := range links {
		shards[i].link = l
	}
	err := all((*cutShard).readSlotSnapshot)
	deadline := time.Now().Add(timelimit.Of(cutPatience))
	for pause := pollEvery; err == nil; pause = min(2*pause, cutPauseMost) {
		err = all((*cutShard).awaitCrossings)
		// Ask twice: a crossing that had passed its commit gate may reach another shard only after that shard has answered.
		if err == nil && !slices.ContainsFunc(shards, func(s cutShard) bool { return s.ended == "" }) {
			err = all((*cutShard).awaitCrossings)
		}
		if err == nil {
			err = all((*cutShard).takeSnapshot)
		}
		switch failed := slices.IndexFunc(shards, func(s cutShard) bool { return s.snapshot == nil }); {
		case err != nil:
		case failed < 0:
			snapshots := make([]*slots.Snapshot, len(shards))
			for i := range shards {
				snapshots[i] = shards[i].snapshot
			}
			return snapshots, nil
		case time.Now().After(deadline):
			err = wire.Errorf(wire.CodeCannotConnectNow, "the first copy gets no consistent snapshot: a commit on shard %s does not end",
				links[failed].shard.Name).
				WithHint("Try again; shardctl doctor names the transactions over several shards that are in doubt.")
		default:
			err = sleep.For(ctx, pause)
		}
	}
	return nil, errors.Join(err, all((*cutShard).giveUp))
}

func (s *cutShard) readSlotSnapshot() (err error) {
	s.slot, err = s.readSnapshot("")
	return err
}

// readSnapshot returns the snapshot that the link has after the statements before.
func (s *cutShard) readSnapshot(before string) (*slots.Snapshot, error) {
	rows, err := s.link.rows(before + "SELECT " + slots.SnapshotColumns)
	if err != nil {
		return nil, err
	}
	return slots.ParseSnapshot(rows[0][0], rows[0][1])
}

// awaitCrossings closes the commit gate, and waits a short time until the shard's crossings have ended.
func (s *cutShard) awaitCrossings() error {
	rows, err := s.link.rows(withValues(fence.AwaitCrossings, "true", strconv.Itoa(s.gate)))
	if err == nil {
		s.ended = rows[0][0]
		s.gate, err = strconv.Atoi(rows[0][1])
	}
	return err
}

// takeSnapshot takes a new snapshot, and opens the commit gate. The snapshot must include that of the replication slot, or a transaction would be neither in
// the copy nor in the stream: a commit is in the WAL before it is visible, for example while it waits for a synchronous replica.
func (s *cutShard) takeSnapshot() error {
	snapshot, err := s.readSnapshot(renewSnapshot)
	if err != nil {
		return err
	}
	count, err := s.countAndOpen("")
	if s.snapshot = nil; count == s.ended && snapshot.Includes(s.slot) {
		s.snapshot = snapshot
	}
	return err
}

// countAndOpen returns the count of crossings after the statements before, and opens the commit gate.
func (s *cutShard) countAndOpen(before string) (string, error) {
	sql := fence.ReadCrossings
	if s.gate != 0 {
		sql = withValues(fence.ReadCrossingsAndOpen, strconv.Itoa(s.gate))
	}
	rows, err := s.link.rows(before + sql)
	if err != nil {
		return "", err
	}
	s.gate = 0
	return rows[0][0], nil
}

// giveUp opens the commit gate after an error, and leaves the link in a transaction that can drop the replication slot.
func (s *cutShard) giveUp() error {
	_, err := s.countAndOpen(renewSnapshot)
	return err
}

// withValues writes constants in place of the parameters of a query, because a replication connection has no extended protocol.
func withValues(sql string, values ...string) string {
	for i, value := range values {
		sql = strings.ReplaceAll(sql, "$"+strconv.Itoa(i+1), value)
	}
	return sql
}
