package topology

import (
	"fmt"
	"strings"
)

// Level is a feature level. It counts the changes to what shardproxy keeps on the shards with which an older proxy would answer wrongly.
// Level 0 is that of the proxies that know no levels. docs/reference/versions.md lists the others.
type Level int

// KnownLevel is the feature level of this program. To lock older proxies out of something new, raise it by one, and use the new thing only
// where Schema.Levels allows it.
const KnownLevel = LevelWaves

// LevelFlat is the level from which everyday statements reach a bounded number of shards: ids have entries, and no table of keys is the same on all shards.
const LevelFlat Level = 2

// LevelOwners is the level from which Levels.ByOwners may be set: older proxies cannot read a ChosenComment.
const LevelOwners Level = 3

// LevelCuts is the level from which transactions over several shards are counted on each of them, so that a read can find out whether it sees them whole.
const LevelCuts Level = 4

// LevelPolicies is the level from which a policy may read the caller's rows on other shards.
const LevelPolicies Level = 5

// LevelWaves is the level from which a shard may lack schema changes of the journal, and must not serve before it has caught up.
const LevelWaves Level = 6

// Levels is what a shard says of its feature level. An upgrade raises Needed first, and Installed at its end.
type Levels struct {
	Needed    Level // proxies of a lower level must not serve
	Installed Level // of the functions, tables and rights that shardproxy has on the shard
	ByOwners  bool  // new tables are placed by their owners: see Chooser. It is set for a new cluster, and no upgrade sets it
}

// LevelsSQL is the expression for the text that ParseLevels reads. The text is a comment, so that one query works on shards of all levels.
const LevelsSQL = `pg_catalog.obj_description(pg_catalog.to_regclass('shardproxy.fence'), 'pg_class')`

// levelsFormat must never change: proxies of all levels read it. A later level may append to it.
const levelsFormat = "shardproxy: needs feature level %d, has %d"

const byOwnersSuffix = "; places tables by their owners"

// ParseLevels reads a result of Levels.Comment. Any other text means level 0.
func ParseLevels(comment string) Levels {
	var l Levels
	if _, err := fmt.Sscanf(comment, levelsFormat, &l.Needed, &l.Installed); err != nil {
		return Levels{}
	}
	l.ByOwners = strings.Contains(comment, byOwnersSuffix)
	return l
}

// Comment returns the text that a shard stores as the comment on shardproxy.fence.
func (l Levels) Comment() string {
	comment := fmt.Sprintf(levelsFormat, l.Needed, l.Installed)
	if l.ByOwners {
		comment += byOwnersSuffix
	}
	return comment
}

// UpgradeDue reports whether shardctl upgrade of this program has work to do on the shard.
func (l Levels) UpgradeDue() bool { return l.Installed < KnownLevel }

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
