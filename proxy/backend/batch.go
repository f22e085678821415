package backend

import (
	"context"

	"shardproxy/wire"
)

// Step is one execution of a named statement, with parameters and rows as text.
type Step struct {
	Statement *Statement
	Args      []string

	Rows [][]string
	Tag  string
}

// Batch runs steps in one transaction and one round trip, and sets their results. It prepares the statements that the backend lacks.
// Errors are as for Rows.
func (c *Conn) Batch(ctx context.Context, steps []*Step) error {
	out, evicts := c.Append(), false
	for _, s := range steps {
		if st := s.Statement; !c.Has(st) {
			if evicted := c.Hold(st); evicted != "" {
				out, evicts = wire.AppendClose(out, 'S', evicted), evicts || evicted != st.Name
			}
			out = wire.AppendParse(out, st.Name, st.SQL, nil)
		}
		out = wire.AppendExecute(wire.AppendBind(out, "", s.Statement.Name, bindOfTexts(s.Args)), "", 0)
	}
	c.SetAppended(wire.AppendEmpty(out, 'S'))
	var rows [][]string
	err := c.receive(ctx, &rows, func(tag string) {
		steps[0].Rows, steps[0].Tag = rows, tag
		rows, steps = nil, steps[1:]
	})
	for _, s := range steps { // the server may have skipped their Close and Parse
		c.Spoil(s.Statement)
		c.Broken = c.Broken || evicts
	}
	return err
}
