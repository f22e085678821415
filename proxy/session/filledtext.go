package session

import (
	"bytes"
	"encoding/binary"
	"strings"
	"unicode/utf8"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// filledText is a client's text into which the proxy has put numbers, parameters, or names of views.
type filledText struct {
	sql      string // the text before that
	shape    string // of sql
	inserted []router.Insertion
	before   *filledText // if sql has been made in the same way: how; else nil
}

// orNil gives f as filledText.before.
func (f filledText) orNil() *filledText {
	if len(f.inserted) == 0 {
		return nil
	}
	return &f
}

// clientText gives the client's text of which sql was made, or sql if that is the client's.
func (f *filledText) clientText(sql string) string {
	for ; f != nil && len(f.inserted) > 0; f = f.before {
		sql = f.sql
	}
	return sql
}

// clientShape gives the shape of the client's text. t is the template of the filled text.
func (f *filledText) clientShape(t *router.Template) string {
	shape := t.Shape
	for ; f != nil && len(f.inserted) > 0; f = f.before {
		shape = f.shape
	}
	return shape
}

// restore changes an error's position in the text that was sent to the position in the client's text.
func (f *filledText) restore(e *wire.Error) {
	shift := 0
	for _, in := range f.inserted {
		at := utf8.RuneCountInString(f.sql[:in.At])
		if e.Position <= at+shift {
			break
		}
		shift += min(in.Grown, e.Position-at-shift)
	}
	if e.Position > 0 {
		e.Position = max(e.Position-shift, 1)
	}
	if own := topology.CatalogSchema + "."; strings.Contains(e.Message, own) { // an error about a function: use the client's name for it
		e.Message = strings.ReplaceAll(e.Message, own, catalogNamed(f.sql, e.Position))
	}
	if f.before != nil {
		f.before.restore(e)
	}
}

// drawnParams belongs to a prepared statement that draws numbers: they are parameters which the proxy adds.
type drawnParams struct {
	*router.Drawing
	params int    // how many parameters the client has
	types  []byte // that the client has declared for these
}

// describe removes the proxy's own parameters from the ParameterDescription message m.
func (d *drawnParams) describe(m []byte) []byte {
	if n := 7 + 4*d.params; len(m) > n {
		m = bytes.Clone(m[:n])
		binary.BigEndian.PutUint32(m[1:], uint32(n-1))
		binary.BigEndian.PutUint16(m[5:], uint16(d.params))
	}
	return m
}
