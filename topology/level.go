package topology

import (
	"fmt"
	"strings"
)

// Level is a feature level. It counts the changes to what shardproxy keeps on the shards with which an older proxy would answer wrongly.
// Level 0 is that of the proxies that know no levels.
type Level int

const (
	// KnownLevel is the feature level of this program: new and upgraded clusters get it.
	KnownLevel Level = 7
	// LowestServedLevel is the lowest level that this program serves. From there, clients work during an upgrade.
	LowestServedLevel Level = 6
)

// Levels is what a shard says of its feature level. An upgrade raises Needed first, and Installed at its end.
type Levels struct {
	Needed    Level // proxies of a lower level must not serve
	Installed Level // of the functions, tables and rights that shardproxy has on the shard
	ByOwners  bool  // new tables are placed by their owners: see Chooser. It is set for a new cluster, and no upgrade sets it

	// Adopting says that the database is the only shard, and still takes writes past the proxies. It has the functions of its level.
	// Its tables have neither fences nor global indexes, and schema changes run as the client wrote them.
	Adopting bool
}

// LevelsSQL is the expression for the text that ParseLevels reads. The text is a comment, so that one query works on shards of all levels.
const LevelsSQL = `pg_catalog.obj_description(pg_catalog.to_regclass('shardproxy.fence'), 'pg_class')`

// levelsFormat must never change: proxies of all levels read it. A later level may append to it.
const levelsFormat = "shardproxy: needs feature level %d, has %d"

const (
	byOwnersSuffix = "; places tables by their owners"
	adoptingSuffix = "; takes direct writes"
)

// ParseLevels reads a result of Levels.Comment. Any other text means level 0.
func ParseLevels(comment string) Levels {
	var l Levels
	if _, err := fmt.Sscanf(comment, levelsFormat, &l.Needed, &l.Installed); err != nil {
		return Levels{}
	}
	l.ByOwners, l.Adopting = strings.Contains(comment, byOwnersSuffix), strings.Contains(comment, adoptingSuffix)
	return l
}

// Comment returns the text that a shard stores as the comment on shardproxy.fence.
func (l Levels) Comment() string {
	comment := fmt.Sprintf(levelsFormat, l.Needed, l.Installed)
	if l.ByOwners {
		comment += byOwnersSuffix
	}
	if l.Adopting {
		comment += adoptingSuffix
	}
	return comment
}

// StoreSQL returns the statement that replaces the levels of a shard above level 0.
func (l Levels) StoreSQL() string {
	return "COMMENT ON VIEW shardproxy.fence IS " + Literal(l.Comment())
}

// UpgradeAvailable reports whether shardctl upgrade of this program would raise the level of the shard.
func (l Levels) UpgradeAvailable() bool { return l.Installed < KnownLevel }

// UpgradeBegun reports whether an upgrade has locked older proxies out, and is still running or was interrupted.
func (l Levels) UpgradeBegun() bool { return l.Installed < l.Needed }

// UpgradeDue reports whether the shard needs shardctl upgrade before this program can serve it.
func (l Levels) UpgradeDue() bool { return l.Installed < LowestServedLevel }

// UpgradeDue reports whether the cluster needs shardctl upgrade before this program can serve it. It is also true until the schema has been read.
func (s *Snapshot) UpgradeDue() bool {
	return s.Schema.Levels.UpgradeDue() || s.Schema.Levels.Adopting && len(s.Shards) > 1
}

// Check returns a *LevelError if this program is too old for the shard.
func (l Levels) Check() error {
	if l.Needed > KnownLevel {
		return &LevelError{Needed: l.Needed}
	}
	return nil
}

// LevelError says that the cluster needs a higher feature level than KnownLevel.
type LevelError struct{ Needed Level }

func (e *LevelError) Error() string {
	return fmt.Sprintf("this proxy is too old: the cluster needs feature level %d, and the proxy has level %d", e.Needed, KnownLevel)
}

// EarlyEntries reports whether entries of global indexes are committed before their rows, and outlast them. Proxies of level 6 take an entry for a row.
func (l Levels) EarlyEntries() bool { return l.Installed >= 7 }
