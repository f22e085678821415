package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// survey is what the shards say of their levels. The levels differ after an interrupted upgrade, or the restore of an older backup.
type survey struct {
	lowest   topology.Levels
	highest  topology.Levels
	unfenced bool // some shard has no fence
	adopting bool // some shard has topology.Levels.Adopting
}

// complete reports whether all shards have fences, global indexes and a level that this program serves.
func (s *survey) complete() bool { return !s.lowest.UpgradeDue() && !s.adopting }

// begun reports whether some shard refuses older proxies already.
func (s *survey) begun() bool { return s.highest.Needed == topology.KnownLevel }

func (u *Upgrader) survey(ctx context.Context) (survey, error) {
	s := survey{lowest: newest(false)}
	var mu sync.Mutex
	err := u.OnEach(ctx, func(query inspect.Query) error {
		l, err := fence.ReadLevels(ctx, query)
		mu.Lock()
		defer mu.Unlock()
		if errors.Is(err, fence.ErrNotInstalled) {
			s.unfenced, err = true, nil
		}
		s.lowest = topology.Levels{Needed: min(s.lowest.Needed, l.Needed), Installed: min(s.lowest.Installed, l.Installed)}
		s.highest = topology.Levels{Needed: max(s.highest.Needed, l.Needed), Installed: max(s.highest.Installed, l.Installed)}
		s.adopting = s.adopting || l.Adopting
		return err
	})
	return s, err
}

// Obstacle says why only an operator may begin the upgrade, which cannot be undone. It is "" if a proxy may begin it by itself.
// inUse says that the upgrade would change tables that have rows.
func (u *Upgrader) Obstacle(ctx context.Context, inUse bool) (string, error) {
	found, err := u.survey(ctx)
	if err != nil || found.lowest.Needed == topology.KnownLevel { // older proxies are locked out already
		return "", err
	}
	obstacle := u.obstacleOnShards(&found, inUse)
	err = u.Proxies.RefuseOlder(ctx)
	if inUse && obstacle == "" { // after a restart of the catalog, older proxies need up to five seconds to connect again
		for end := time.Now().Add(2 * u.LeaseTime); err == nil && time.Now().Before(end); {
			err = cmp.Or(sleep.For(ctx, busyPause), u.Proxies.RefuseOlder(ctx))
		}
	}
	if older, ok := errors.AsType[*OlderProxiesError](err); ok {
		return "older proxies run: " + strings.Join(older.Names, "; "), nil
	} else if err != nil {
		return "", err
	}
	return obstacle, nil
}

// obstacleOnShards is Obstacle without the search for older proxies.
func (u *Upgrader) obstacleOnShards(found *survey, inUse bool) string {
	switch {
	case !found.highest.UpgradeDue():
		return "the shards have different feature levels, so one may be from an older backup"
	case len(u.Map().Moving()) > 0:
		return "key ranges are moving: let the earlier version finish the moves"
	case inUse && found.unfenced:
		return "tables have rows, and their first fences will refuse clients that write to the shards directly"
	case inUse && u.FileMap:
		return "tables have rows, and without a catalog older proxies cannot be found"
	}
	return ""
}

// preflight finds reasons for a failure while the proxies of the earlier version can still serve.
func (u *Upgrader) preflight(ctx context.Context, force bool) error {
	if err := u.Preflight(ctx); err != nil || force || !u.FileMap {
		return err
	}
	u.Changed(ctx) // a proxy that has just started may have no schema yet
	snap := u.Map()
	for i, shard := range snap.Shards {
		owned := fence.StateOf(snap, topology.ShardID(i)).Owned
		if err := u.OnShard(ctx, shard.Name, func(query inspect.Query) error { return checkOwned(ctx, query, snap.Schema, owned) }); err != nil {
			return fmt.Errorf("shard %s: %w", shard.Name, err)
		}
	}
	return nil
}

// sampleRows is how many rows of a table checkOwned reads. With a wrong map or rule, about every second row is on the wrong shard.
const sampleRows = 1000

// checkOwned returns an error if a shard has rows outside of the owned ranges. Then the file places a table in another way than the earlier version did.
func checkOwned(ctx context.Context, query inspect.Query, schema *topology.Schema, owned []topology.KeyRange) error {
	for _, t := range schema.Tables {
		if !t.HashedRoot() || t.Colocation != nil || t.Schema == topology.IndexSchema {
			continue
		}
		rows, err := query(ctx, fmt.Sprintf("SELECT true FROM (SELECT %s AS k FROM %s LIMIT %d) s WHERE NOT (%s) LIMIT 1",
			topology.Identifier(t.KeyColumn()), t.SQL(), sampleRows, topology.AppendInRanges(nil, t.KeyType.HashSQL("k"), owned)))
		if err != nil {
			return err
		}
		if len(rows) > 0 {
			return fmt.Errorf("table %v has rows that belong on another shard by its key %s: check the order of [[shards]], "+
				"and list the table in tables.reference if all shards have its rows", t, t.KeyColumn())
		}
	}
	return nil
}
