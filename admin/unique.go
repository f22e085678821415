package admin

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/operate/upgrade"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Uniques makes unique indexes hold over all shards: see globalindex.Builder. To build them is the last step of an upgrade: see upgrade.Upgrader.
type Uniques interface {
	Upgrade(ctx context.Context, force bool, progress func(string)) ([]globalindex.Result, error)
	BuildIndexes(ctx context.Context, progress func(string)) ([]globalindex.Result, error)
	PlaceByOwners(ctx context.Context, on bool) error
	Remake(ctx context.Context, before *topology.Schema, t *topology.Table) error
	Check(ctx context.Context) ([]globalindex.Difference, error)
	Mend(ctx context.Context) ([]globalindex.Result, error)
}

// uniques returns the verbs for unique indexes and upgrades. The answer has one row per index that is not held by its shards alone, or
// one per value that several rows have.
func uniques() []verb {
	return []verb{
		{
			name: "UNIQUE BUILD", help: "make the unique indexes of existing tables hold over all shards",
			role: RoleAdmin, fields: fields(uniqueColumns), alone: true, read: readUnique(buildUniques),
		},
		{
			name: "UNIQUE CHECK", help: "compare the global indexes with the rows; changes nothing",
			role: RoleAdmin, fields: fields(uniqueColumns), alone: true, read: readUnique(checkUniques),
		},
		{
			name: "UNIQUE MEND", help: "compare the global indexes with the rows, and mend what differs",
			role: RoleAdmin, fields: fields(uniqueColumns), alone: true,
			read: readUnique(func(ctx context.Context, u Uniques, _ func(string)) ([][]any, error) {
				return resultRows(u.Mend(ctx))
			}),
		},
		{
			name: "UPGRADE FORCE", help: "UPGRADE, even while older proxies run: they stop serving",
			role: RoleAdmin, fields: fields(uniqueColumns), alone: true, read: readUnique(upgradeWork(true)),
		},
		{
			name: "UPGRADE", help: "bring the shards to the feature level of this proxy, unless older proxies run",
			role: RoleAdmin, fields: fields(uniqueColumns), alone: true, read: readUnique(upgradeWork(false)),
		},
		{
			name: "OWNERS ON", help: "place new tables by their owners, as their foreign keys and names suggest; existing tables stay",
			role: RoleAdmin, fields: fields("owners"), alone: true, read: readUnique(placeByOwners(true)),
		},
		{
			name: "OWNERS OFF", help: "place new tables by the rules alone; existing tables stay",
			role: RoleAdmin, fields: fields("owners"), alone: true, read: readUnique(placeByOwners(false)),
		},
	}
}

func placeByOwners(on bool) uniqueWork {
	return func(ctx context.Context, u Uniques, _ func(string)) ([][]any, error) {
		return [][]any{{onOrOff(on)}}, u.PlaceByOwners(ctx, on)
	}
}

const uniqueColumns = "table index rows# status problem hint"

// uniqueWork does the work of a verb, and returns its rows. It has no time limit, as it grows with the data.
type uniqueWork func(ctx context.Context, u Uniques, progress func(string)) ([][]any, error)

func upgradeWork(force bool) uniqueWork {
	return func(ctx context.Context, u Uniques, progress func(string)) ([][]any, error) {
		return resultRows(u.Upgrade(ctx, force, progress))
	}
}

func buildUniques(ctx context.Context, u Uniques, progress func(string)) ([][]any, error) {
	return resultRows(u.BuildIndexes(ctx, progress))
}

// readUnique reads a verb without arguments.
func readUnique(work uniqueWork) func(a *arguments) (reply, *wire.Error) {
	return func(a *arguments) (reply, *wire.Error) {
		return func(ctx context.Context, s *session) ([][]any, *wire.Error) { return s.uniques(ctx, work) }, a.done()
	}
}

func (s *session) uniques(ctx context.Context, work uniqueWork) (rows [][]any, _ *wire.Error) {
	if s.console.cfg.Uniques == nil {
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "this proxy has nothing to do with unique indexes")
	}
	err := s.patiently(ctx, func(ctx context.Context) (err error) {
		rows, err = work(ctx, s.console.cfg.Uniques, s.notify)
		return err
	})
	var older *upgrade.OlderProxiesError
	var tooOld *topology.LevelError
	switch {
	case errors.As(err, &older):
		return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "%v", err).
			WithHint("Restart them with the new version, or stop them. shardctl upgrade --force locks them out.")
	case errors.Is(err, upgrade.ErrUpgradeDue):
		return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "%v", err).WithHint("Run shardctl upgrade first.")
	case errors.Is(err, upgrade.ErrMoving):
		return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "%v", err).WithHint("Let the moves end, and repeat the command.")
	case errors.As(err, &tooOld):
		return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "%v", tooOld).WithHint("Ask a newer proxy.")
	case err != nil:
		return nil, wire.Errorf(wire.CodeInternalError, "%v", err).WithHint("Repeat the command: it goes on with what is missing.")
	}
	s.console.cfg.Log.Info("unique indexes examined", "user", s.user, "from", s.client.Conn().RemoteAddr().String(), "rows", len(rows))
	return rows, nil
}

func checkUniques(ctx context.Context, u Uniques, _ func(string)) (rows [][]any, err error) {
	found, err := u.Check(ctx)
	for i := range found {
		d := &found[i]
		outcome := []any{"ok", nil, nil}
		if d.Err != nil {
			outcome = []any{"failed", d.Err.Error(), "Repeat the command; look at the rights of the service user."}
		} else if d.Differs() {
			outcome = []any{"differs", d.String(), "Run shardctl unique mend."}
		}
		rows = append(rows, append([]any{d.Table.String(), d.Unique.Name, d.Rows}, outcome...))
	}
	return rows, err
}

// resultRows returns the rows for what Build or Mend has returned.
func resultRows(results []globalindex.Result, err error) (rows [][]any, _ error) {
	for i := range results {
		r := &results[i]
		row := func(status string, problem, hint any) {
			rows = append(rows, []any{r.Table.String(), r.Unique.Name, r.Rows, status, problem, hint})
		}
		switch {
		case r.Err != nil:
			row("failed", r.Err.Error(), "Repeat the command: it goes on with what is missing.")
		case r.Removed > 0 || r.Mended && r.Added > 0:
			row("mended", fmt.Sprintf("%d rows had no entry, %d entries had no row", r.Added, r.Removed), nil)
		case r.Mended:
			row("ok", nil, nil)
		case r.Built:
			row("built", nil, nil)
		}
		for _, p := range r.Problems {
			row("duplicate", p, "Change or delete one of the rows, then repeat the command.")
		}
	}
	return rows, err
}
