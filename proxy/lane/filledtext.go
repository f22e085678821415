package lane

import (
	"strings"
	"unicode/utf8"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// FilledText is a client's text into which the proxy has put numbers, parameters, or names of views.
type FilledText struct {
	SQL      string // the text before that
	Shape    string // of SQL
	Inserted []router.Insertion
	Before   *FilledText // if SQL has been made in the same way: how; else nil
}

// OrNil gives f as FilledText.Before.
func (f FilledText) OrNil() *FilledText {
	if len(f.Inserted) == 0 {
		return nil
	}
	return &f
}

// ClientText gives the client's text of which sql was made, or sql if that is the client's.
func (f *FilledText) ClientText(sql string) string {
	for ; f != nil && len(f.Inserted) > 0; f = f.Before {
		sql = f.SQL
	}
	return sql
}

// ClientShape gives the shape of the client's text. t is the template of the filled text.
func (f *FilledText) ClientShape(t *router.Template) string {
	shape := t.Shape
	for ; f != nil && len(f.Inserted) > 0; f = f.Before {
		shape = f.Shape
	}
	return shape
}

// Restore changes an error's position in the text that was sent to the position in the client's text.
func (f *FilledText) Restore(e *wire.Error) {
	shift := 0
	for _, in := range f.Inserted {
		at := utf8.RuneCountInString(f.SQL[:in.At])
		if e.Position <= at+shift {
			break
		}
		shift += min(in.Grown, e.Position-at-shift)
	}
	if e.Position > 0 {
		e.Position = max(e.Position-shift, 1)
	}
	if own := topology.CatalogSchema + "."; strings.Contains(e.Message, own) { // an error about a function: use the client's name for it
		e.Message = strings.ReplaceAll(e.Message, own, catalogNamed(f.SQL, e.Position))
	}
	if f.Before != nil {
		f.Before.Restore(e)
	}
}

// catalogNamed returns "pg_catalog." if sql has that prefix at position, or else "". position counts characters from 1.
func catalogNamed(sql string, position int) string {
	const schema = "pg_catalog."
	for i := range sql {
		if position--; position == 0 && len(sql) >= i+len(schema) && strings.EqualFold(sql[i:i+len(schema)], schema) {
			return schema
		}
	}
	return ""
}
