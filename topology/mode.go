package topology

import "strings"

// Mode says what is installed on the shards. A new cluster has ModeFull before it serves a client. Less remains possible for a cluster from an earlier
// version, and for a map in a configuration file, until the operator runs shardctl fence install and shardctl upgrade.
//
// This file has all that depends on the mode. Other code asks the methods below, or needs no question: without ModeGlobalIndexes a Table has
// neither Uniques nor ForeignKeys, and IndexSchema has no tables.
type Mode uint8

// The parts of a Mode.
const (
	ModeFences        Mode = 1 << iota // see package fence
	ModeGlobalIndexes                  // see package globalindex
	ModeFull          = ModeFences | ModeGlobalIndexes
)

// Has reports whether all of part is installed.
func (m Mode) Has(part Mode) bool { return m&part == part }

// Prepared reports whether the shards have all that a new cluster gets. The feature level is installed last.
func (s *Schema) Prepared() bool { return s.Mode == ModeFull && s.Levels.Installed > 0 }

// UpgradeDue reports whether shardctl upgrade has a feature level to raise. The levels are stored with the fences.
func (s *Schema) UpgradeDue() bool { return s.Mode.Has(ModeFences) && s.Levels.UpgradeDue() }

// FencesTables reports whether each new table gets a fence. Only then can a table have a placement comment, which is stored with its fence.
func (s *Schema) FencesTables() bool { return s.Mode.Has(ModeFences) }

// ConstraintsSpanShards reports whether new unique constraints and foreign keys hold over all shards.
func (s *Schema) ConstraintsSpanShards() bool { return s.Mode.Has(ModeGlobalIndexes) }

// KnowsForeignKeys reports whether Table.ForeignKeys is filled. If not, any table may refer to any other.
func (s *Schema) KnowsForeignKeys() bool { return s.Mode.Has(ModeGlobalIndexes) }

// DefersTriggers reports whether the shards can hand statements of triggers over to the proxy. If not, a trigger only sees its own shard.
func (s *Schema) DefersTriggers() bool { return s.Mode.Has(ModeGlobalIndexes) }

// ComputesViews reports whether a materialized view can read rows of several shards.
func (s *Schema) ComputesViews() bool { return s.Mode.Has(ModeGlobalIndexes) }

// PlacesNull reports whether the proxy stores rows whose shard key is NULL. Their hash is NullKey. Earlier versions refuse such rows, and their moves leave out
// those that exist. So the proxy may only store them when no proxy of an earlier version is left. The operator says so by shardctl unique build.
func (s *Schema) PlacesNull() bool { return s != nil && s.Mode.Has(ModeGlobalIndexes) }

// HasEntries reports whether there is any global index.
func (s *Schema) HasEntries() bool { return s.hasIndexTable("") }

// HasKeys reports whether there is any table of keys.
func (s *Schema) HasKeys() bool { return s.hasIndexTable(HereSuffix) }

// hasIndexTable reports whether the name of a table in IndexSchema ends with suffix.
func (s *Schema) hasIndexTable(suffix string) bool {
	if !s.Mode.Has(ModeGlobalIndexes) { // without fences, Special returns all tables
		return false
	}
	for name := range s.Special() {
		if name.Schema == IndexSchema && strings.HasSuffix(name.Name, suffix) {
			return true
		}
	}
	return false
}
