package lane

import (
	"encoding/binary"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
)

// OwnPortal is the portal of the proxy's own statements. They must not use the unnamed portal, which may be the client's.
const OwnPortal = backend.StatementPrefix + "portal"

// BindNothing is the body of a Bind after the names: no parameters, and a result in text.
var BindNothing = []byte{0, 0, 0, 0, 0, 0}

// PlainResult is the list of result formats in a Bind message that asks for text.
var PlainResult = []byte{0, 0}

// BindTexts returns the body of a Bind after the names, with parameters and result in text.
func BindTexts(params ...string) []byte {
	bind := binary.BigEndian.AppendUint16([]byte{0, 0}, uint16(len(params)))
	for _, p := range params {
		bind = append(binary.BigEndian.AppendUint32(bind, uint32(len(p))), p...)
	}
	return append(bind, 0, 0)
}

// RunOwn runs a prepared statement in the proxy's own portal. bind is the body of Bind after the names; r says what its rows are for.
func (l *Lane) RunOwn(statement string, bind []byte, r Reply) {
	l.RunHeaded(statement, bind, r, false)
}

// RunHeaded is RunOwn. headed says that the client gets the RowDescription, too.
func (l *Lane) RunHeaded(statement string, bind []byte, r Reply, headed bool) {
	l.Bind(OwnPortal, statement, bind, BindHidden)
	l.ExecuteOwn(OwnPortal, r, headed)
}

// ExecuteOwn runs a portal of the proxy's own to its end, and closes it.
func (l *Lane) ExecuteOwn(portal string, r Reply, headed bool) {
	if headed {
		l.Describe('P', portal, describeRows)
	}
	l.ExecutePortal(portal, 0, r)
	l.CloseOwn(portal)
}

// CloseOwn closes a portal, and the client does not hear of it.
func (l *Lane) CloseOwn(portal string) {
	l.Close('P', portal, closePortal)
}

// LastRow takes the row of the proxy's last question, nil if none has come. It drops those of earlier ones.
func (l *Lane) LastRow() []string {
	if len(l.Rows) == 0 {
		return nil
	}
	row := l.Rows[len(l.Rows)-1]
	l.Rows = nil
	return row
}

// Execute sends a statement of the proxy's own within a pipeline of the client, without a Sync.
func (l *Lane) Execute(sql string) {
	l.ParseUnnamed(sql, ParseHidden)
	l.RunOwn("", BindNothing, ExecuteHidden)
}

// Run runs a statement of the proxy's own on a lane and returns its rows. It uses the extended protocol while the client has a pipeline or a
// transaction there: a simple Query would end the pipeline, and close the client's unnamed portal.
func (l *Lane) Run(sql string) ([][]string, error) {
	l.Rows = nil
	if synced := l.Synced; synced && !l.Begun {
		l.Query(sql, QueryHidden)
	} else {
		l.Execute(sql)
		if synced {
			l.Sync()
		}
	}
	err := l.Receive()
	rows := l.Rows
	l.Rows = nil
	return rows, err
}

// Ask sends a query of the proxy's own within a pipeline. After Receive, Lane.Rows has its rows. bind is the body of its Bind after the names.
func (l *Lane) Ask(st *backend.Statement, bind []byte) {
	l.Rows = nil
	l.SendParse(st, ParseHidden)
	l.RunOwn(st.Name, bind, ExecuteHidden)
}

// AskBehind sends a query of the proxy's own while the lane may owe the answer to a statement of the client. r says what its row is for.
func (l *Lane) AskBehind(st *backend.Statement, bind []byte, r Reply) {
	latest := l.Latest // an error is still about that statement
	l.SendParse(st, ParseHidden)
	l.RunOwn(st.Name, bind, r)
	l.Latest, l.Probed = latest, r == ExecuteIdentity || r == ExecuteReport
}

// AskDescription sends Parse and Describe. After Receive, Lane.Params and Lane.Described have the answer.
func (l *Lane) AskDescription(st *backend.Statement, r Reply) {
	l.Params, l.Described = nil, nil
	l.SendParse(st, r)
	l.Describe('S', st.Name, describeKept)
}

// Collect runs a portal of the proxy's own to its end, and closes it. Its rows go to into; with nil, to Lane.Rows.
func (l *Lane) Collect(portal string, into *rowbuf.Buffer) {
	if l.ExecutePortal(portal, 0, ExecuteHidden); into != nil {
		*l.last() = owedAnswer{Reply: executeCollect, into: into}
	}
	l.CloseOwn(portal)
}

// QueryNow runs a simple Query of the proxy's own, and waits for its end.
func (l *Lane) QueryNow(sql string) error {
	l.Query(sql, QueryHidden)
	return l.Receive()
}

// RunNoticed is Run for a statement whose notices go to the output.
func (l *Lane) RunNoticed(sql string) error {
	l.notices = true
	defer func() { l.notices = false }()
	_, err := l.Run(sql)
	return err
}

// DelayHead follows RunHeaded of a write for a simple Query. There PostgreSQL sends no RowDescription if the write fails.
func (l *Lane) DelayHead() {
	for i := l.next; i < len(l.expect); i++ {
		l.expect[i].late = l.expect[i].Reply == describeRows
	}
}
