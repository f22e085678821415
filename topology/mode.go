package topology

import "strings"

// Mode says what is installed in a database. Only upgrades, and the advice for a plain database, ask for it.
// The code that serves clients relies on cluster.LevelGuard instead.
type Mode uint8

// The parts of a Mode.
const (
	ModeFences        Mode = 1 << iota // see package fence
	ModeGlobalIndexes                  // see package globalindex
	ModeFull          = ModeFences | ModeGlobalIndexes
)

// Has reports whether all of part is installed.
func (m Mode) Has(part Mode) bool { return m&part == part }

// HasIndexSchema reports whether the shards have IndexSchema with its functions. s may be nil.
func (s *Schema) HasIndexSchema() bool { return s != nil && s.Mode.Has(ModeGlobalIndexes) }

// HasEntries reports whether there is any global index.
func (s *Schema) HasEntries() bool { return s.hasIndexTable("") }

// HasKeys reports whether there is any table of keys.
func (s *Schema) HasKeys() bool { return s.hasIndexTable(HereSuffix) }

// hasIndexTable reports whether the name of a table in IndexSchema ends with suffix.
func (s *Schema) hasIndexTable(suffix string) bool {
	for name := range s.Special() {
		if name.Schema == IndexSchema && strings.HasSuffix(name.Name, suffix) {
			return true
		}
	}
	return false
}
