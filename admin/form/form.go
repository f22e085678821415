// Package form has the commands of the console that shardctl sends with arguments, as values. shardctl makes such a value
// of its flags and sends its text; the console reads the text back into the same value. One method describes the text for
// both:
//
//	flags ──shardctl──► Split{…} ──Text──► SPLIT SHARD 's1' TO 's2' ──console──► Split{…}
package form

import (
	"strconv"
	"strings"

	"shardproxy/topology"
)

// Command is a command of the console.
type Command interface {
	Name() string // the words that it begins with
	// Arguments passes all that follows the name to f, in the order of the text.
	Arguments(f Form)
}

// Form visits the arguments of a command in order. The console's Form parses a text and sets the values. The Form of the
// function Text writes the values as text. The parameter what names an argument in errors.
type Form interface {
	// Word handles an optional keyword, and reports whether the text has it. A writing Form writes the keyword if has is true.
	Word(keyword string, has bool) bool
	Missing(what string) // the text has none of the keywords that may come here
	// More reports whether further arguments follow. A writing Form returns has.
	More(has bool) bool
	Text(what string, v *string)
	Hash(what string, v *Hash)
	Names(what string, v *[]string)
	Number(what string, v **int, least, most int, bounds string) // bounds describes the allowed range in errors
	Tolerance(v *float64)
	Table(v *topology.TableName)
	Column(table *topology.TableName, column *string)
	Node(v *Node)
	Move(id *int64)
	Client(id *uint32)
	Database() // skips the optional name of the clients' database; writes nothing
	Setting(key, value *string)
	BySize(v *bool)
}

// Hash is a key hash. Typed is the user's input, which the console parses into Key.
type Hash struct {
	Typed string
	Key   topology.KeyHash
}

// Node is a node of a shard. Typed is the user's input, which the console parses into At. The console fills in the default database, but not the role.
type Node struct {
	Typed string
	At    topology.Node
}

// Text returns the text of a command.
func Text(c Command) string {
	w := writer{c.Name()}
	c.Arguments(&w)
	return w.text
}

type writer struct{ text string }

func (w *writer) add(s string) { w.text += " " + s }

func (w *writer) Word(keyword string, has bool) bool {
	if has {
		w.add(keyword)
	}
	return has
}

func (w *writer) Missing(string) {}

func (w *writer) More(has bool) bool { return has }

func (w *writer) Text(_ string, v *string) { w.add(Literal(*v)) }

func (w *writer) Hash(_ string, v *Hash) { w.add(Literal(v.Typed)) }

func (w *writer) Names(_ string, v *[]string) {
	quoted := make([]string, len(*v))
	for i, name := range *v {
		quoted[i] = Literal(name)
	}
	w.add(strings.Join(quoted, ", "))
}

func (w *writer) Number(_ string, v **int, _, _ int, _ string) { w.add(Literal(strconv.Itoa(**v))) }

func (w *writer) Tolerance(v *float64) { w.add(Literal(strconv.FormatFloat(*v, 'g', -1, 64))) }

func (w *writer) Table(v *topology.TableName) { w.add(v.SQL()) }

func (w *writer) Column(table *topology.TableName, column *string) {
	w.add(table.SQL() + "." + topology.Identifier(*column))
}

func (w *writer) Node(v *Node) { w.add(Literal(v.Typed)) }

func (w *writer) Move(id *int64) { w.add(strconv.FormatInt(*id, 10)) }

func (w *writer) Client(id *uint32) { w.add(strconv.FormatUint(uint64(*id), 10)) }

func (w *writer) Database() {}

func (w *writer) Setting(key, value *string) { w.add(*key + " = " + Literal(*value)) }

func (w *writer) BySize(v *bool) { w.Word("BY SIZE", *v) }

// Literal returns a value in quotes.
func Literal(s string) string { return "'" + strings.ReplaceAll(s, "'", "''") + "'" }
