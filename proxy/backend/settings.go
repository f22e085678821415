package backend

import (
	"slices"
	"strings"
)

// Setting is one run-time parameter that a client has set.
type Setting struct{ Name, Value string }

// Settings is the immutable set of a session's run-time parameters that differ from those of a new backend. nil is
// not the empty set: on a Conn it means that the settings are unknown.
type Settings struct{ list []Setting } // sorted by name

// NoSettings is the empty set: the settings of a new backend.
var NoSettings = &Settings{}

// Get returns the value of the parameter name, and whether it is set.
func (s *Settings) Get(name string) (string, bool) {
	if i, ok := s.find(name); ok {
		return s.list[i].Value, true
	}
	return "", false
}

func (s *Settings) find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.list, name, func(e Setting, n string) int { return strings.Compare(e.Name, n) })
}

// With returns s with the parameter name set to value.
func (s *Settings) With(name, value string) *Settings {
	i, ok := s.find(name)
	if ok && s.list[i].Value == value {
		return s
	}
	list := slices.Clone(s.list)
	if ok {
		list[i].Value = value
	} else {
		list = slices.Insert(list, i, Setting{name, value})
	}
	return &Settings{list}
}

// Without returns s without the parameter name.
func (s *Settings) Without(name string) *Settings {
	i, ok := s.find(name)
	if !ok {
		return s
	}
	return &Settings{slices.Delete(slices.Clone(s.list), i, i+1)}
}

// Only returns the settings of s for these names, which must be sorted.
func (s *Settings) Only(names []string) *Settings {
	only := NoSettings
	for _, e := range s.list {
		if _, ok := slices.BinarySearch(names, e.Name); ok {
			only = &Settings{append(only.list, e)}
		}
	}
	return only
}

// All returns the settings, sorted by name. The caller must not change them.
func (s *Settings) All() []Setting { return s.list }

// Equal reports whether both sets have the same values. Unknown settings (nil) equal nothing.
func (s *Settings) Equal(t *Settings) bool {
	return s != nil && t != nil && (s == t || slices.Equal(s.list, t.list))
}

// identity lists the settings that decide which others may be set. They are reset first and set last, in this order.
var identity = []string{"session_authorization", "role"}

// Difference returns the SQL that changes a backend's settings from s (nil: unknown) to want, "" where they are
// equal. The SQL contains no transaction control, and means the same under every standard_conforming_strings and
// client_encoding.
func (s *Settings) Difference(want *Settings) string {
	if s.Equal(want) {
		return ""
	}
	var sql strings.Builder
	have := s
	if have == nil {
		sql.WriteString("RESET SESSION AUTHORIZATION; RESET ROLE; RESET ALL;")
		have = NoSettings
	}
	reset := func(name string) {
		sql.WriteString(`RESET "` + strings.ReplaceAll(name, `"`, `""`) + `";`)
	}
	changed := false
	for _, name := range identity {
		a, hadIt := have.Get(name)
		b, wantsIt := want.Get(name)
		if hadIt != wantsIt || a != b {
			changed = true
		}
	}
	if changed {
		for i := len(identity) - 1; i >= 0; i-- {
			if _, ok := have.Get(identity[i]); ok {
				reset(identity[i])
			}
		}
	}
	for _, e := range have.list {
		if _, keep := want.Get(e.Name); !keep && !slices.Contains(identity, e.Name) {
			reset(e.Name)
		}
	}
	set(&sql, slices.DeleteFunc(slices.Clone(want.list), func(e Setting) bool {
		old, ok := have.Get(e.Name)
		return ok && old == e.Value || slices.Contains(identity, e.Name)
	})...)
	if changed {
		for _, name := range identity {
			if v, ok := want.Get(name); ok {
				set(&sql, Setting{name, v})
			}
		}
	}
	return sql.String()
}

// Reset returns the SQL that gives a backend the settings want, whichever settings it has.
func Reset(want *Settings) string { return (*Settings)(nil).Difference(want) }

// set adds statements that set parameters in this order. One statement sets many, but fewer than a row can have columns.
func set(sql *strings.Builder, list ...Setting) {
	for some := range slices.Chunk(list, 100) {
		calls := make([]string, len(some))
		for i, e := range some {
			calls[i] = "pg_catalog.set_config(" + Literal(e.Name) + "," + Literal(e.Value) + ",false)"
		}
		sql.WriteString("SELECT " + strings.Join(calls, ",") + ";")
	}
}

// Origin holds the settings with which connections begin because of ALTER ROLE … SET and ALTER DATABASE … SET.
// Connections with the same such settings share one Origin.
type Origin struct {
	Names  []string          // names of the parameters that were set so
	Values map[string]string // values of all parameters that any role may set, by name in lower case
}

// With adds to settings what was set for the role or the database, except for parameters that settings has already.
func (o *Origin) With(settings *Settings) *Settings {
	for _, name := range o.Names {
		if _, set := settings.Get(name); !set {
			settings = settings.With(name, o.Values[name])
		}
	}
	return settings
}

// Onto returns the settings for a connection of another origin, so that a session of this origin does not notice the
// difference.
func (o *Origin) Onto(other *Origin, settings *Settings) *Settings {
	for _, names := range [][]string{o.Names, other.Names} {
		for _, name := range names {
			value, known := o.Values[name]
			if _, set := settings.Get(name); !set && known && value != other.Values[name] {
				settings = settings.With(name, value)
			}
		}
	}
	return settings
}

// Literal writes s as a string literal that reads the same under every setting of standard_conforming_strings.
func Literal(s string) string {
	return "E'" + strings.ReplaceAll(strings.ReplaceAll(s, `\`, `\\`), `'`, `\'`) + "'"
}
