package session

import (
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Answers reads the answers of backends. It passes on what is meant for the client, and takes out the answers to the proxy's own messages.
type Answers struct {
	*Conversation
	names      *Names
	presence   *Presence
	parameters *Parameters
	inUse      *InUse

	notifications []byte   // of LISTEN: the client gets them at the end of the round, see PassNotifications
	senders       []uint32 // the process ids of other backends in them
}

// Push sends the lane's unsent messages, with a Flush if no Sync ends them, so that the backend answers.
func (s *Answers) Push(l *Lane) error {
	s.complete(l)
	if err := l.Conn.Flush(); err != nil {
		return s.Lose(l, err)
	}
	return nil
}

// PushAll is Push for several lanes, whose shards then work at the same time. Receive reports a failure.
func (s *Answers) PushAll(lanes []*Lane) {
	streams := make([]*wire.Stream, 0, len(lanes))
	for _, l := range lanes {
		if l.Pending() && (l.Conn.Unsent() > 0 || !l.Synced && !l.pushed) {
			s.complete(l)
			streams = append(streams, l.Conn.Stream)
		}
	}
	wire.FlushTogether(streams)
	for _, stream := range streams {
		_ = stream.Flush()
	}
}

// complete makes the lane's output ready to be sent.
func (s *Answers) complete(l *Lane) {
	if s.visit(l); s.trace.round != nil {
		v := s.traceVisit(l)
		v.Address, v.Replica = l.Conn.Pool().Key().Address, l.Node != nil
	}
	if !l.Synced && !l.pushed {
		l.Conn.SetAppended(wire.AppendEmpty(l.Conn.Append(), 'H'))
		l.pushed = true
	}
}

// SyncAll sends Sync to some lanes at the same time, and reads all that they owe. It returns the first error.
func (s *Answers) SyncAll(lanes []*Lane) (failed error) {
	for _, l := range lanes {
		l.Sync()
	}
	s.PushAll(lanes)
	for _, l := range lanes {
		if err := s.Receive(l); failed == nil {
			failed = err
		}
	}
	return failed
}

// ReceiveAll reads all answers that the session's lanes owe. At most one lane owes an answer that the client sees.
func (s *Answers) ReceiveAll() error {
	var failed error
	for i := 0; i < len(s.Lanes); i++ {
		l := s.Lanes[i]
		if err := s.Receive(l); err != nil && failed == nil {
			failed = err
		}
		if i < len(s.Lanes) && s.Lanes[i] != l {
			i--
		}
	}
	return failed
}

// ReceiveOthers reads the answers of all lanes but l, so that the client gets them before those of l.
func (s *Answers) ReceiveOthers(l *Lane) error {
	if len(s.Lanes) == 1 {
		return nil
	}
	for _, other := range slices.Clone(s.Lanes) {
		if other != l {
			if err := s.Receive(other); err != nil {
				return err
			}
		}
	}
	return nil
}

// Local sends the client a message without a body, such as CloseComplete, after the answers that a lane still owes.
func (s *Answers) Local(r Reply) {
	for _, l := range s.Lanes {
		if l.Pending() {
			l.Await(r)
			return
		}
	}
	if r == LocalParse {
		s.names.parseSucceeded()
	}
	s.Client.SetAppended(wire.AppendEmpty(s.Client.Append(), byte(r)))
}

// Run runs a statement of the proxy's own on a lane and returns its rows. It uses the extended protocol while the client has a pipeline or a
// transaction there: a simple Query would end the pipeline, and close the client's unnamed portal.
func (s *Answers) Run(l *Lane, sql string) ([][]string, error) {
	l.Rows = nil
	if synced := l.Synced; synced && !l.Begun {
		l.Query(sql, QueryHidden)
	} else {
		l.Execute(sql)
		if synced {
			l.Sync()
		}
	}
	err := s.Receive(l)
	rows := l.Rows
	l.Rows = nil
	return rows, err
}

// Ask sends a query of the proxy's own within a pipeline. After receive, Lane.Rows has its rows. bind is the body of its Bind after the names.
func (s *Answers) Ask(l *Lane, st *backend.Statement, bind []byte) {
	l.Rows = nil
	s.SendParse(l, st, ParseHidden)
	l.RunOwn(st.Name, bind, ExecuteHidden)
}

// AskDescription sends Parse and Describe. After receive, Lane.Params and Lane.Described have the answer.
func (s *Answers) AskDescription(l *Lane, st *backend.Statement, r Reply) {
	l.Params, l.Described = nil, nil
	s.SendParse(l, st, r)
	l.Send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'S', st.Name) })
	l.Await(describeKept)
}

// SendParse sends Parse unless the lane's backend has the statement already. r says who gets ParseComplete: the client or the proxy.
func (s *Answers) SendParse(l *Lane, st *backend.Statement, r Reply) {
	l.Latest = st
	if st.Name == "" {
		token := uint64(0)
		if s.names.Unnamed != nil && s.names.Unnamed.Statement == st {
			token = s.names.Unnamed.Token
		}
		if r == ParseHidden && token != 0 && l.Conn.Unnamed == token {
			return
		}
		l.parse(st, typesFor(st, r), r)
		l.Conn.Unnamed = token
		if r == ParseHidden && st.Description() != nil {
			l.Compare(st, r)
		}
		return
	}
	if l.Conn.Has(st) {
		if r == parseReply {
			l.Await(LocalParse)
		}
		return
	}
	if !st.Interned() {
		l.parse(st, st.Types, r)
		return
	}
	back := s.readAsThen(l, st)
	l.parse(st, typesFor(st, r), r)
	if back != "" {
		l.Execute(back)
	}
	l.Compare(st, r)
}

// Show returns the value of a parameter on a lane.
func (s *Answers) Show(l *Lane, name string) (string, error) {
	l.Rows = nil
	l.Query("SHOW "+topology.Identifier(name), QueryHidden) // not SELECT: it would take the transaction's snapshot, and a later SET TRANSACTION would fail
	if err := s.Receive(l); err != nil {
		return "", err
	}
	if len(l.Rows) != 1 {
		return "", wire.Errorf(wire.CodeInternalError, "shard %s gave no value of %s", s.ShardName(l.Shard), name)
	}
	return l.Rows[0][0], nil
}
