package execute

import (
	"context"
	"strings"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Sink receives the answer of a statement. The zero value is a client of the extended protocol that takes all rows at once.
type Sink struct {
	Rows   *rowbuf.Buffer // takes the rows in place of the client
	Portal *Portal        // the client's portal, which may outlive the execution
	Copy   *Copy          // the client gets the rows as the data of COPY

	Describes bool   // the client still needs the RowDescription, as in the simple protocol
	Answer    []byte // the RowDescription or NoData, once a shard has described the statement
}

// Portal is a portal of the client that is being executed.
type Portal struct {
	Name  string
	Limit uint32 // of rows, 0 for none
}

// Copy is what stands around the query of COPY (query) TO STDOUT.
type Copy struct {
	Stmt *router.CopyStmt
	Tail string // the text behind the query
}

// TakeHead returns the RowDescription if the client still needs it, and nil from then on.
func (s *Sink) TakeHead() []byte {
	if !s.Describes || s.Answer == nil || s.Answer[0] != 'T' {
		return nil
	}
	s.Describes = false
	return s.Answer
}

// describe notes the columns of the statement. A nested statement leaves those of the outer one.
func (s *Sink) describe(answer []byte) {
	if s.Answer == nil {
		s.Answer = answer
	}
}

// copyOut has the first shard write the rows of a text as the data of COPY. COPY takes no parameters, so the rows of the sources stand in its text.
func (x *executor) copyOut(ctx context.Context, text *router.Text, out *Sink) (string, error) {
	fields, err := wire.RowDescription(x.answer[5:])
	if err != nil {
		return "", err
	}
	var names, arrays []string
	for _, f := range fields {
		names = append(names, topology.Identifier(f.Name))
	}
	for _, i := range text.Sources {
		arrays = append(arrays, x.sources[i].Literals(len(x.columns[i]))...)
	}
	query := text.Fill(x.columns, func(i int) string { return arrays[i] })
	f := Fragment{Shard: x.first, SQL: "COPY (SELECT * FROM (" + query + ") AS q(" + strings.Join(names, ", ") + ")" + out.Copy.Tail}
	return x.shards.Send(ctx, Batch{Fragments: []Fragment{f}, Order: Final}, out)
}
