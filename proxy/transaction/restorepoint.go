package transaction

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/progress"
	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// A restore point is one position in the WAL of each server. The positions are taken behind a barrier, so that each transaction over several shards is before
// all positions or after all of them (docs/decisions/0047-a-restore-point-locks-the-decisions.md):
//
//	connect ──► lock shardproxy.commits ──► wait for COMMIT PREPARED ──► take the positions, first shard last ─────► COMMIT
//	            └────────────────────────────── commits over several shards wait ───────────────────────────────────────┘

const (
	pointPatience = 30 * time.Second // for all tries: longer than Recovery takes to end what a dead proxy has left
	pointPause    = time.Second      // between two tries, so that the commits that have waited go on
	vacuumEvery   = 5                // each try with a multiple of this number waits for vacuumWait
)

// PointRequest asks for a restore point.
type PointRequest struct {
	// Name must not have been used before, also not by a request that failed: PostgreSQL stops at the first restore point with a name.
	Name string
	// WholeSeconds gives times without a fraction. Commits over several shards then wait for up to two seconds.
	WholeSeconds bool
	// ByServer uses one connection for all shards of a server: see serverbarrier.go.
	ByServer bool
	// Catalog runs f with a connection to the catalog; nil: there is none.
	Catalog func(ctx context.Context, f func(inspect.Query) error) error
}

// PointPosition is the position of a restore point in the WAL of one server. Any one of Name, LSN and Time is enough as a recovery target.
type PointPosition struct {
	Shard string // "" for the catalog
	Node  string // address; "" for the catalog
	Name  string // "" where the role may not call pg_create_restore_point
	LSN   string // "" where the server does not tell positions
	Time  string // by the server's clock, in UTC
}

// member is a database that takes part in a restore point.
type member struct {
	PointPosition
	shard   *topology.Shard // nil for the catalog
	connect func(ctx context.Context, f func(inspect.Query) error) error
	query   inspect.Query
	stands  []*member // the shards for which its connection stands: itself, or with ByServer all of its server
	raised  string    // the name of its server's barrier, as a literal; "": there is none

	role, database, decisions string // of the service user; decisions is "OID of the database/OID of shardproxy.commits"

	server                        string // is the same for the databases of one server
	positions, mayName, maySwitch bool
}

func (m *member) String() string {
	if m.shard == nil {
		return "the catalog"
	}
	return "shard " + m.Shard
}

// RestorePoint sets a restore point on all shards of snap, and on the catalog. It returns the positions in the order of the map, that of the catalog last.
// The caller must see to it that the map does not change meanwhile. After an error, points that were set are of no use.
// A *BusyError says that commits were in the way.
func (r *Recovery) RestorePoint(ctx context.Context, snap *topology.Snapshot, req PointRequest) ([]PointPosition, error) {
	all, err := r.members(ctx, snap, req)
	if err != nil {
		return nil, err
	}
	members := connected(all, req.ByServer)
	err = connectAll(ctx, members, func() error {
		end := time.Now().Add(pointPatience)
		for try := 1; ; try++ {
			b := barrier{Recovery: r, byServer: req.ByServer, members: members, lockWait: barrierWait}
			if try%vacuumEvery == 0 {
				b.lockWait = vacuumWait
			}
			err := b.hold(ctx, func(ctx context.Context) error { return setPoints(ctx, members, req) })
			busy, again := errors.AsType[*BusyError](err)
			if !again || time.Now().After(end) {
				return err
			}
			pause, cancel := context.WithTimeout(ctx, pointPause)
			if busy.prepared != nil { // perhaps no living proxy looks after that shard
				_ = r.Recover(pause, snap, busy.prepared) // the next try shows what is left
			}
			<-pause.Done()
			cancel()
		}
	})
	for _, m := range members {
		if m.raised != "" {
			r.LeaveOver(m.Shard, "ROLLBACK PREPARED "+m.raised, m.role)
		}
		for _, other := range m.stands {
			other.Name, other.LSN, other.Time = m.Name, m.LSN, m.Time
		}
	}
	if err != nil {
		return nil, err
	}
	positions := make([]PointPosition, len(all))
	for i, m := range all {
		positions[i] = m.PointPosition
	}
	return positions, nil
}

// connected returns the members that get a connection, and sets for which shards each stands.
func connected(all []*member, byServer bool) (list []*member) {
	firstOn := make(map[string]*member)
	for _, m := range all {
		if !byServer || firstOn[m.Node] == nil {
			firstOn[m.Node], list = m, append(list, m)
		}
		if m.shard != nil {
			firstOn[m.Node].stands = append(firstOn[m.Node].stands, m)
		}
	}
	return list
}

const decisionsSQL = `SELECT session_user, datname, pg_catalog.concat(oid, '/', 'shardproxy.commits'::pg_catalog.regclass::pg_catalog.oid)
	FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()`

// members returns the shards and the catalog. Each shard then has the table of decisions.
func (r *Recovery) members(ctx context.Context, snap *topology.Snapshot, req PointRequest) (members []*member, err error) {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(preparedAtATime)
	done := progress.Count(ctx, "asking shards", len(snap.Shards))
	for i := range snap.Shards {
		m := &member{PointPosition: PointPosition{Shard: snap.Shards[i].Name}, shard: &snap.Shards[i]}
		members = append(members, m)
		g.Go(func() error {
			defer done()
			m.query = func(ctx context.Context, sql string) ([][]string, error) { return r.Decisions.rows(ctx, m.shard, sql) }
			if err := r.Decisions.Install(ctx, m.shard); err != nil {
				return m.named(err)
			}
			rows, err := m.query(ctx, decisionsSQL) // only a connection of a pool is refused for a shard that was restored from an older backup
			if err == nil {
				m.role, m.database, m.decisions = rows[0][0], rows[0][1], rows[0][2]
			}
			node := r.Watch.Primary(m.shard)
			m.Node = node.Address()
			m.connect = func(ctx context.Context, f func(inspect.Query) error) error { return r.Service.OnNode(ctx, node, f) }
			return m.named(err)
		})
	}
	if req.Catalog != nil {
		members = append(members, &member{connect: req.Catalog})
	}
	return members, g.Wait()
}

// named adds the member to an error.
func (m *member) named(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%v: %w", m, err)
}

// serverSQL tells which server this is, and what the role may do there. Amazon Aurora has no WAL for a restore point.
const serverSQL = `SELECT pg_catalog.concat(pg_catalog.current_setting('port'), ' ', EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time())),
	pg_catalog.to_regproc('pg_catalog.aurora_version') IS NULL AND pg_catalog.current_setting('wal_level') <> 'minimal',
	pg_catalog.has_function_privilege('pg_catalog.pg_create_restore_point(pg_catalog.text)', 'EXECUTE'),
	pg_catalog.has_function_privilege('pg_catalog.pg_switch_wal()', 'EXECUTE')`

// connectAll runs f while each member has a connection.
func connectAll(ctx context.Context, members []*member, f func() error) (err error) {
	if len(members) == 0 {
		return f()
	}
	m := members[0]
	failed := m.connect(ctx, func(query inspect.Query) error {
		asking, cancel := context.WithTimeout(ctx, backend.ServiceTime)
		defer cancel()
		rows, failed := query(asking, serverSQL)
		if failed != nil {
			return failed
		}
		m.query, m.server, m.positions = query, rows[0][0], rows[0][1] == "t"
		m.mayName, m.maySwitch = m.positions && rows[0][2] == "t", m.positions && rows[0][3] == "t"
		err = connectAll(ctx, members[1:], f)
		return nil
	})
	return errors.Join(m.named(failed), err)
}

// setPoints sets the restore point once on each server. The server of the first shard comes last:
// its sequences must have given every number that a row of another shard has.
func setPoints(ctx context.Context, members []*member, req PointRequest) error {
	setters := make(map[string]*member) // by server
	for _, m := range members {
		if other := setters[m.server]; other == nil || m.mayName && !other.mayName {
			setters[m.server] = m
		}
	}
	last := setters[members[0].server]
	others := slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return setters[m.server] != m || m == last })
	for _, turn := range [][]*member{others, {last}} {
		if err := onEach(turn, func(m *member) error { return m.setPoint(ctx, req) }); err != nil {
			return err
		}
	}
	for _, m := range members {
		by := setters[m.server]
		m.Name, m.LSN, m.Time, m.maySwitch = by.Name, by.LSN, by.Time, m.maySwitch && m == by
	}
	return nil
}

// setPoint sets the restore point on the member's server. It takes a transaction id, so that the end of the barrier writes a commit record:
// PostgreSQL only knows that it has reached a time or a position when it finds a later record.
func (m *member) setPoint(ctx context.Context, req PointRequest) error {
	format := `YYYY-MM-DD HH24:MI:SS.US"+00"`
	if req.WholeSeconds {
		format = strings.Replace(format, ".US", "", 1)
		if _, err := m.query(ctx, "SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1001 ms')"); err != nil {
			return err
		}
	}
	lsn, name := "''", "NULL"
	if m.positions {
		lsn = "pg_current_wal_insert_lsn()"
	}
	if m.mayName {
		name, m.Name = "pg_create_restore_point("+backend.Literal(req.Name)+")", req.Name
	}
	rows, err := m.query(ctx, "SELECT to_char(timezone('UTC', clock_timestamp()), '"+format+"'), "+lsn+", "+name+", pg_current_xact_id()")
	if err == nil {
		m.Time, m.LSN = rows[0][0], rows[0][1]
	}
	return err
}

// onEach runs f for all members at the same time. Of their errors it returns one, a *BusyError only if there is no other.
func onEach(members []*member, f func(*member) error) error {
	errs := make([]error, len(members))
	var g errgroup.Group
	for i, m := range members {
		g.Go(func() error {
			if errs[i] = m.named(f(m)); errors.As(errs[i], new(*BusyError)) {
				return nil
			}
			return errs[i]
		})
	}
	return cmp.Or(g.Wait(), cmp.Or(errs...))
}
