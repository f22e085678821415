package coordinator

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
)

func (w *worker) copy(ctx context.Context) error {
	if w.copying == nil {
		return errors.New("the snapshot of the copy has gone")
	}
	defer w.closeCopy()
	w.copyBegan.Store(time.Now().UnixNano())
	defer w.copyBegan.Store(0)
	defer w.lagging.Store(nil)
	var asking sync.Mutex // held while one worker asks for the lag of the replicas
	return w.there.Copy(ctx, w.copying, mover.CopyOptions{
		Workers:        copyWorkers,
		BytesPerSecond: func() int64 { return w.c.cfg.Limits().BytesPerSecond },
		Wait: func(ctx context.Context) error {
			asking.Lock()
			defer asking.Unlock()
			if err := w.awaitReplicas(ctx); err != nil {
				return err
			}
			return w.awaitCopyAllowed(ctx)
		},
		Progress: func(p mover.CopyProgress) {
			w.chunks.Store(p.Chunks)
			w.chunksTotal.Store(p.ChunksTotal)
			select { // the progress is only shown to people, so it may be dropped
			case w.events <- taken{event: rebalance.Progress{Rows: p.Rows, Bytes: p.Bytes}}:
			default:
			}
		},
	})
}

// copyWorkers is the number of workers of one copy. More seldom help, because writing the target's WAL is the limit.
const copyWorkers = 2

// awaitCopyAllowed waits while the copy is suspended, and while another move is in its cutover: the lock of a copy would keep the change of the fence waiting.
func (w *worker) awaitCopyAllowed(ctx context.Context) error {
	for w.suspended.Load() {
		if err := sleep.For(ctx, lookAgain); err != nil {
			return err
		}
	}
	return w.c.quiet(ctx, w.of.ID)
}

// awaitReplicas waits while a replica of the target is too far behind. The copy calls it before each piece of at most 64 MB.
func (w *worker) awaitReplicas(ctx context.Context) error {
	for {
		most := w.c.cfg.Limits().ReplicaLagBytes
		if most <= 0 {
			w.lagging.Store(nil)
			return nil
		}
		name, behind, err := w.replicaLag(ctx)
		switch {
		case err != nil: // if the shard cannot be reached, the copy reports that
			w.log.Debug("the lag of replicas is not known", "error", err)
			return ctx.Err()
		case behind <= most:
			w.lagging.Store(nil)
			return nil
		}
		text := fmt.Sprintf("replica %s of shard %s is %.1f MB behind", name, w.of.Target, float64(behind)/1e6)
		w.lagging.Store(&text)
		if err := sleep.For(ctx, lagAgain); err != nil {
			return err
		}
	}
}

// lagAgain is the pause between two looks at the lag while a copy waits for it.
const lagAgain = 500 * time.Millisecond

// lagSQL returns the streaming replica that is furthest behind. It returns nothing for a role without pg_read_all_stats, which cannot read the positions.
const lagSQL = `
SELECT coalesce(nullif(s.application_name, ''), host(s.client_addr), 'pid ' || s.pid),
       pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_lsn(), s.replay_lsn)::bigint
FROM pg_catalog.pg_stat_replication s LEFT JOIN pg_catalog.pg_replication_slots l ON l.active_pid = s.pid
WHERE s.replay_lsn IS NOT NULL AND l.slot_type IS DISTINCT FROM 'logical' ORDER BY 2 DESC LIMIT 1`

// replicaLag returns the replica of the target that is furthest behind, and how many bytes of WAL it lacks.
func (w *worker) replicaLag(ctx context.Context) (name string, bytes int64, err error) {
	rows, err := w.on(rebalance.Target).query(ctx, lagSQL)
	if err != nil || len(rows) == 0 {
		return "", 0, err
	}
	bytes, err = strconv.ParseInt(rows[0][1], 10, 64)
	return rows[0][0], bytes, err
}
