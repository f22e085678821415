package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
	"shardproxy/topology/catalog"
)

// Stalls returns Status.Stalled of each stalled move, by the move's number.
func (c *Coordinator) Stalls(ctx context.Context) (map[int64]string, error) {
	list, err := c.Status(ctx)
	stalls := make(map[int64]string)
	for i := range list {
		if st := &list[i]; st.Stalled != "" {
			stalls[int64(st.Move.ID)] = st.Stalled
		}
	}
	return stalls, err
}

// Stalled returns the number of stalled moves, as counted a few seconds ago. It does not ask the catalog. While the
// catalog is down, the number does not change.
func (c *Coordinator) Stalled() int64 { return c.stalled.Load() }

func (c *Coordinator) countStalls(ctx context.Context) {
	for sleep.For(ctx, watchEvery) == nil {
		asking, cancel := context.WithTimeout(ctx, timelimit.Of(c.pace.leaseTime()))
		if stalls, err := c.Stalls(asking); err == nil {
			c.stalled.Store(int64(len(stalls)))
		}
		cancel()
	}
}

// unattended returns the status of the open moves while no coordinator reports any move.
func (c *Coordinator) unattended(ctx context.Context, stored catalog.Progress) (list []Status, err error) {
	why := "no proxy coordinates moves"
	if stored.Left > 0 {
		why = fmt.Sprintf("the coordinator, proxy %s, has not taken up the move yet", stored.Holder)
	}
	records, err := c.cfg.Catalog.LoadMoves(ctx, false)
	for _, r := range records {
		recent := stored.Report != nil && time.Since(r.UpdatedAt) < timelimit.Of(leaseTime) // the next report will have the move
		if m, err := rebalance.FromRecord(r); err == nil && !m.Paused && !recent {
			list = append(list, Status{Move: m, Lag: -1, Stalled: why})
		}
	}
	return list, err
}

// retrying describes the work that the move repeats after a failure, "" if there is none.
func (r *runner) retrying() string {
	switch m := &r.m; {
	case m.Failures > 0:
		return fmt.Sprintf("step %v is repeated after failure %d: %s", m.Task, m.Failures, m.Error)
	case m.Waiting && !m.State.InCutover():
		return fmt.Sprintf("cutover %d was taken back: %s", m.Cutovers, m.Error)
	case m.State == rebalance.Prepared && r.restart != "":
		return "the copy begins anew: " + r.restart
	}
	return ""
}

// stall chooses the reason for Status.Stalled, as one line. It prefers a cause, such as a lock wait, to the resulting failure in st.Stalled.
func (r *runner) stall(st *Status) string {
	if st.Move.Paused || st.Move.State.Terminal() {
		return ""
	}
	text := func(s *string) string { return *cmp.Or(s, new(string)) }
	blockers := ""
	if len(st.Move.Blockers) > 0 {
		blockers = "waits for " + st.Move.Blockers[0]
	}
	why := cmp.Or(text(r.obstacles[0].Load()), text(r.obstacles[1].Load()), blockers, r.c.pace.stall(), st.Stalled, text(r.worker.lagging.Load()))
	return strings.Join(strings.Fields(why), " ")
}

// lockWait names a lock that the move waits for on a shard, and its holder. It returns "" if it finds none. A fence gives up too soon to be seen
// here, and names the holder in its error.
func (w *worker) lockWait(ctx context.Context, s *side) string {
	rows, err := s.query(ctx, lockWaitsSQL)
	for _, row := range rows {
		if id, ours := (mover.Leftover{Name: row[0]}).Move(w.c.cfg.Cluster); ours && id == int64(w.of.ID) || row[0] == sideApplication {
			return "waits for a lock on shard " + s.name + ": " + row[1]
		}
	}
	if err != nil {
		w.log.Debug("the locks of a shard cannot be read", "shard", s.name, "error", err)
	}
	return ""
}

// lockWaitsSQL lists the sessions of moves that have waited a second for a lock: the application_name, and the lock with a session that is in its way. Sessions
// that do not wait themselves come first.
const lockWaitsSQL = `
SELECT a.application_name, pg_catalog.concat_ws(', ', coalesce(l.relation::pg_catalog.regclass::text, l.locktype),
       'held by ' || coalesce('pid ' || nullif(b.pid, 0), 'a prepared transaction'), 'user ' || h.usename, nullif(h.application_name, ''), h.state)
FROM pg_catalog.pg_locks l JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
CROSS JOIN LATERAL pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) b(pid) LEFT JOIN pg_catalog.pg_stat_activity h ON h.pid = b.pid
WHERE NOT l.granted AND l.waitstart < pg_catalog.clock_timestamp() - interval '1 s'
AND a.datname = pg_catalog.current_database() AND a.application_name LIKE 'shardproxy_move%'
ORDER BY h.wait_event_type IS NOT DISTINCT FROM 'Lock', h.xact_start`
