package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"shardproxy/admin/form"
	"shardproxy/internal/timelimit"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// RestorePoints has what the console needs for restore points.
type RestorePoints struct {
	Make    func(ctx context.Context, snap *topology.Snapshot, req transaction.PointRequest) ([]transaction.PointPosition, error)
	Catalog func(ctx context.Context, f func(inspect.Query) error) error // nil: there is no catalog
}

// pointName matches names that need no quoting in configuration files, and leave room for the time within PostgreSQL's 63 bytes.
var pointName = regexp.MustCompile(`^[A-Za-z0-9_.-]{1,40}$`)

func restorePointVerb() verb {
	return verb{
		name: new(form.RestorePoint).Name(), args: "name [WHOLE_SECONDS]", role: RoleAdmin, alone: true,
		help:   "mark all shards and the catalog, so that backups can be restored to one consistent cluster",
		fields: fields("shard node name lsn time"), read: readRestorePoint,
	}
}

func readRestorePoint(a *arguments) (reply, *wire.Error) {
	c := take[form.RestorePoint](a)
	if err := a.done(); err != nil {
		return nil, err
	}
	if !pointName.MatchString(c.Point) {
		return nil, wire.Errorf(wire.CodeInvalidParameterValue, "%q is not a name for a restore point", c.Point).
			WithHint("Use at most 40 letters, digits, dots, hyphens and underscores.")
	}
	return func(ctx context.Context, s *session) (rows [][]any, refused *wire.Error) {
		var positions []transaction.PointPosition
		err := s.patiently(ctx, func(ctx context.Context) (err error) {
			positions, err = s.restorePoint(ctx, c)
			return err
		})
		if err != nil {
			refused = pointError(err)
			s.done(form.Text(c), refused)
			return nil, refused
		}
		for _, m := range positions {
			rows = append(rows, []any{cmp.Or(m.Shard, "(catalog)"), orNull(m.Node), orNull(m.Name), orNull(m.LSN), m.Time})
		}
		s.log("restore point", "marks", fmt.Sprintf("%s: %+v", c.Point, positions), s.console.src.Snapshot().Epoch, nil)
		return rows, nil
	}, nil
}

func (s *session) restorePoint(ctx context.Context, c *form.RestorePoint) ([]transaction.PointPosition, error) {
	points, snap := s.console.cfg.RestorePoints, s.console.src.Snapshot()
	if points.Make == nil {
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "this console has no access to the shards")
	}
	if err := s.refuseChanging(ctx, snap); err != nil {
		return nil, err
	}
	name := c.Point + time.Now().UTC().Format("_20060102T150405.000Z")
	positions, err := points.Make(ctx, snap, transaction.PointRequest{Name: name, WholeSeconds: c.WholeSeconds, Catalog: points.Catalog})
	if err != nil {
		return nil, err
	}
	return positions, s.refuseChanging(ctx, snap)
}

// refuseChanging returns an error unless snap is the catalog's map, and nothing is about to change it. A move could not go on after a restore,
// because a backup has no replication slots.
func (s *session) refuseChanging(ctx context.Context, snap *topology.Snapshot) error {
	m := s.console.cfg.Mover
	if m == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(journalTimeout))
	defer cancel()
	open, err := m.LoadMoves(ctx, false)
	if err != nil {
		return err
	}
	epoch, err := m.Epoch(ctx)
	switch {
	case err != nil:
		return err
	case len(open) > 0:
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "move %d from %s to %s is open: it is %s",
			open[0].ID, open[0].Source, open[0].Target, open[0].Phase).
			WithHint("Wait until SHOW MOVES lists none. MOVE FINISH ends a soak.")
	case epoch != snap.Epoch || slices.ContainsFunc(snap.Shards, func(s topology.Shard) bool { return s.State == topology.ShardJoining }):
		return wire.Errorf(wire.CodeSerializationFailure, "the topology is being changed").WithHint("Repeat the command.")
	}
	return nil
}

func pointError(err error) *wire.Error {
	const failed = "there is no restore point: %v"
	known, isKnown := errors.AsType[*wire.Error](err)
	switch {
	case errors.Is(err, errCanceled), errors.Is(err, errClientGone):
		return wire.Errorf(wire.CodeQueryCanceled, failed, err)
	case errors.As(err, new(*transaction.BusyError)):
		return wire.Errorf(wire.CodeLockNotAvailable, failed, err).
			WithHint("A proxy may hang in the middle of a commit: SHOW TRANSACTIONS. End that proxy, or its session with pg_terminate_backend on the shard.")
	case isKnown && error(known) == err:
		return known
	case isKnown:
		return wire.Errorf(known.Code, failed, err).WithHint("%s", known.Hint)
	}
	return wire.Errorf(wire.CodeCannotConnectNow, failed, err).WithHint("The primaries of all shards, and the catalog, must answer: DOCTOR.")
}
