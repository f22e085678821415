package topology

import "strings"

// TemporarySchema is the schema of temporary objects, as a statement calls it. In the system catalogs it has a number: pg_temp_3.
const TemporarySchema = "pg_temp"

// RowsTablePrefix begins the names of the temporary tables that hold rows which the proxy has collected.
// With an underscore behind "shardproxy", the planner would take the name for one of its own placeholders.
const RowsTablePrefix = "shardproxyrows_"

// Temporaries describes the temporary objects of one session. It never changes.
type Temporaries struct {
	Text     string            // describes all objects: sessions with equal objects have the same text
	Objects  map[string]*Table // by name: tables, views, sequences; of Kind Other: indexes, too
	Routines []TemporaryRoutine
	Late     bool // one of their constraints is checked at COMMIT
}

// TemporaryRoutine is a function or procedure that only one session has. A call needs its schema: pg_temp.f().
type TemporaryRoutine struct{ Name, Definition string }

// Function describes the functions of this name.
func (t *Temporaries) Function(name string) (fn Function) {
	fn.Volatility = Volatile
	if t != nil {
		for _, r := range t.Routines {
			if r.Name == name {
				fn.Routines = append(fn.Routines, Routine{Schema: TemporarySchema, Definition: r.Definition})
			}
		}
	}
	return fn
}

// Named returns the object with this name, nil if there is none.
func (t *Temporaries) Named(name string) *Table {
	if t == nil {
		return nil
	}
	return t.Objects[name]
}

// HasViews reports whether there is a view among the objects.
func (t *Temporaries) HasViews() bool {
	if t != nil {
		for _, o := range t.Objects {
			if o.Kind == View {
				return true
			}
		}
	}
	return false
}

// Define adds the definition of a view. It is only called before t is shared.
func (t *Temporaries) Define(view, definition string) {
	if o := t.Objects[view]; o != nil {
		o.Definition = definition
		t.Text += " " + view + " " + definition
	}
}

// IsTemporary reports whether a schema is that of temporary objects.
func IsTemporary(schema string) bool { return strings.HasPrefix(schema, TemporarySchema) }

// IsTemporary reports whether t is a temporary object of a session.
func (t *Table) IsTemporary() bool { return t != nil && t.Schema == TemporarySchema }
