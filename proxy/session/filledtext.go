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

// FilledText is a client's text into which the proxy has put numbers, parameters, or names of views.
type FilledText struct {
	SQL      string // the text before that
	Inserted []router.Insertion
	Before   *FilledText // if SQL has been made in the same way: how; else nil
}

// OrNil gives f as FilledText.before.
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

// restore changes an error's position in the text that was sent to the position in the client's text.
func (f *FilledText) restore(e *wire.Error) {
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
	if own := topology.CatalogSchema + "."; strings.Contains(e.Message, own) { // of a function: say what the client has said
		e.Message = strings.ReplaceAll(e.Message, own, catalogNamed(f.SQL, e.Position))
	}
	if f.Before != nil {
		f.Before.restore(e)
	}
}

// Drawn belongs to a prepared statement that draws numbers: they are parameters which the proxy adds.
type Drawn struct {
	*router.Drawing
	Params int // how many parameters the client has
}

// describe removes the proxy's own parameters from the ParameterDescription message m.
func (d *Drawn) describe(m []byte) []byte {
	if n := 7 + 4*d.Params; len(m) > n {
		m = bytes.Clone(m[:n])
		binary.BigEndian.PutUint32(m[1:], uint32(n-1))
		binary.BigEndian.PutUint16(m[5:], uint16(d.Params))
	}
	return m
}
