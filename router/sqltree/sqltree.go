// Package sqltree reads, searches and rewrites the trees of PostgreSQL's grammar. It knows nothing of plans.
package sqltree

import (
	"cmp"
	"errors"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"shardproxy/router/sqltext"
)

// Parse parses a statement that the proxy has written.
func Parse(sql string) *pg.Node {
	tree, err := pg.Parse(sql)
	if err != nil {
		panic(sql + ": " + err.Error())
	}
	return tree.Stmts[0].Stmt
}

// Read parses one statement from within a body or the schema. The guard has at most seen the text as a literal, so it checks the text here.
func Read(sql string) (*pg.Node, error) {
	if e := sqltext.Guard(sql, true, sqltext.MaxTokensCeiling); e != nil {
		return nil, errors.New(e.Message)
	}
	tree, err := pg.Parse(sql)
	if err != nil || len(tree.Stmts) != 1 {
		return nil, cmp.Or(err, errors.New("the text is not one statement"))
	}
	return tree.Stmts[0].Stmt, nil
}

// One is Read with nil in place of an error.
func One(sql string) *pg.Node {
	n, _ := Read(sql)
	return n
}

// Selecting makes a query of an expression.
func Selecting(value *pg.Node) *pg.Node {
	n := Parse("SELECT")
	n.GetSelectStmt().TargetList = []*pg.Node{pg.MakeResTargetNodeWithVal(value, 0)}
	return n
}

// Deparse gives the text of a statement. ok is false where PostgreSQL would not read that text as the same statement.
func Deparse(n *pg.Node) (sql string, ok bool) {
	tree, err := pg.Parse("SELECT") // has the version of the grammar
	if err != nil {
		return "", false
	}
	tree.Stmts[0].Stmt = n
	sql, err = pg.Deparse(tree)
	if err != nil {
		return "", false
	}
	tree, err = pg.Parse(sql)
	if err != nil || len(tree.Stmts) != 1 {
		return "", false
	}
	return sql, proto.Equal(Unlocated(tree.Stmts[0].Stmt), Unlocated(n))
}

// Walk calls visit for n and all nodes inside it.
func Walk(n *pg.Node, visit func(*pg.Node)) {
	if n == nil {
		return
	}
	visit(n)
	WalkMessage(n.ProtoReflect(), visit)
}

// WalkMessage calls visit for all nodes inside m.
func WalkMessage(m protoreflect.Message, visit func(*pg.Node)) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		inside := func(m protoreflect.Message) {
			if n, ok := m.Interface().(*pg.Node); ok {
				Walk(n, visit)
			} else {
				WalkMessage(m, visit)
			}
		}
		switch {
		case f.Message() == nil || f.IsMap():
		case f.IsList():
			for i := range v.List().Len() {
				inside(v.List().Get(i).Message())
			}
		default:
			inside(v.Message())
		}
		return true
	})
}

// Contains reports whether any node in n satisfies is.
func Contains(n *pg.Node, is func(*pg.Node) bool) bool {
	found := false
	Walk(n, func(n *pg.Node) { found = found || is(n) })
	return found
}

// Transform replaces nodes inside m by what f gives for them. Where f returns false, the node stays and Transform goes into it.
func Transform(m protoreflect.Message, f func(*pg.Node) (*pg.Node, bool)) {
	inside := func(m protoreflect.Message) (protoreflect.Value, bool) {
		if n, ok := m.Interface().(*pg.Node); ok {
			if other, done := f(n); done {
				return protoreflect.ValueOfMessage(other.ProtoReflect()), true
			}
		}
		Transform(m, f)
		return protoreflect.Value{}, false
	}
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.Message() == nil || field.IsMap():
		case field.IsList():
			for i := range v.List().Len() {
				if other, ok := inside(v.List().Get(i).Message()); ok {
					v.List().Set(i, other)
				}
			}
		default:
			if other, ok := inside(v.Message()); ok {
				m.Set(field, other)
			}
		}
		return true
	})
}

// Unlocated gives a copy of m without any location in the text.
func Unlocated[M proto.Message](m M) M {
	m = proto.Clone(m).(M)
	unlocate(m.ProtoReflect())
	return m
}

func unlocate(m protoreflect.Message) {
	m.Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case field.Name() == "location":
			m.Clear(field)
		case field.Message() == nil || field.IsMap():
		case field.IsList():
			for i := range v.List().Len() {
				unlocate(v.List().Get(i).Message())
			}
		default:
			unlocate(v.Message())
		}
		return true
	})
}

// Names reads a list of String nodes.
func Names(nodes []*pg.Node) []string {
	out := make([]string, len(nodes))
	for i, n := range nodes {
		out[i] = n.GetString_().GetSval()
	}
	return out
}

// Last returns the last part of a qualified name, "" if there is none.
func Last(parts []string) string {
	if len(parts) == 0 {
		return ""
	}
	return parts[len(parts)-1]
}

// OptionOn reads the value of a boolean option, which is true without one.
func OptionOn(d *pg.DefElem) bool {
	switch v := d.GetArg().GetNode().(type) {
	case nil:
		return true
	case *pg.Node_String_:
		switch strings.ToLower(v.String_.Sval) {
		case "false", "off", "0":
			return false
		}
	case *pg.Node_Integer:
		return v.Integer.Ival != 0
	case *pg.Node_Boolean:
		return v.Boolean.Boolval
	}
	return true
}
