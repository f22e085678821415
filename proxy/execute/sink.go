package execute

import (
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
)

// Sink receives the answer of a statement. The zero value is a client of the extended protocol that takes all rows at once.
type Sink struct {
	Rows   *rowbuf.Buffer // takes the rows in place of the client
	Portal *Portal        // the client's portal, which may outlive the execution
	Copy   *Copy          // the client gets the rows as the data of COPY

	Describes bool   // the client still needs the RowDescription, as in the simple protocol
	Answer    []byte // that message or NoData, once a shard has described the statement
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
