package session

import (
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

// answers reads the answers of backends. It passes on what is meant for the client, and takes out the answers to the proxy's own messages.
type answers struct {
	*conversation
	names      *names
	presence   *presence
	parameters *parameters
	inUse      *inUse

	notifications []byte   // of LISTEN: the client gets them at the end of the round, see passNotifications
	senders       []uint32 // the process ids of other backends in them
}

// push sends the lane's unsent messages, with a Flush if no Sync ends them, so that the backend answers.
func (s *answers) push(l *lane) error {
	s.complete(l)
	if err := l.conn.Flush(); err != nil {
		return s.lose(l, err)
	}
	return nil
}

// pushAll is push for several lanes, whose shards then work at the same time. Receive reports a failure.
func (s *answers) pushAll(lanes []*lane) {
	streams := make([]*wire.Stream, 0, len(lanes))
	for _, l := range lanes {
		if l.pending() && (l.conn.Unsent() > 0 || !l.synced && !l.pushed) {
			s.complete(l)
			streams = append(streams, l.conn.Stream)
		}
	}
	wire.FlushTogether(streams)
	for _, stream := range streams {
		_ = stream.Flush()
	}
}

// complete makes the lane's output ready to be sent.
func (s *answers) complete(l *lane) {
	if s.visit(l); s.trace.round != nil {
		v := s.traceVisit(l)
		v.Address, v.Replica = l.conn.Pool().Key().Address, l.node != nil
	}
	if !l.synced && !l.pushed {
		l.conn.SetAppended(wire.AppendEmpty(l.conn.Append(), 'H'))
		l.pushed = true
	}
}

// syncAll sends Sync to some lanes at the same time, and reads all that they owe. It returns the first error.
func (s *answers) syncAll(lanes []*lane) (failed error) {
	for _, l := range lanes {
		l.sync()
	}
	s.pushAll(lanes)
	for _, l := range lanes {
		if err := s.receive(l); failed == nil {
			failed = err
		}
	}
	return failed
}

// exchange sends the output of lanes at the same time, and reads all that they owe. The client gets only the first error, which is returned.
func (s *answers) exchange(lanes []*lane) (failed error) {
	s.pushAll(lanes)
	muted := s.stmt.attempt.muted
	for _, l := range lanes {
		if err := s.receive(l); err != nil && failed == nil {
			failed, s.stmt.attempt.muted = err, true
		}
	}
	s.stmt.attempt.muted = muted
	return failed
}

// receiveAll reads all answers that the session's lanes owe. At most one lane owes an answer that the client sees.
func (s *answers) receiveAll() error {
	var failed error
	for i := 0; i < len(s.lanes); i++ {
		l := s.lanes[i]
		if err := s.receive(l); err != nil && failed == nil {
			failed = err
		}
		if i < len(s.lanes) && s.lanes[i] != l {
			i--
		}
	}
	return failed
}

// receiveOthers reads the answers of all lanes but l, so that the client gets them before those of l.
func (s *answers) receiveOthers(l *lane) error {
	if len(s.lanes) == 1 {
		return nil
	}
	for _, other := range slices.Clone(s.lanes) {
		if other != l {
			if err := s.receive(other); err != nil {
				return err
			}
		}
	}
	return nil
}

// local sends the client a message without a body, such as CloseComplete, after the answers that a lane still owes.
func (s *answers) local(r reply) {
	i := slices.IndexFunc(s.lanes, func(l *lane) bool { return slices.ContainsFunc(l.expect[l.next:], reply.forClient) })
	if i < 0 { // a message of the proxy's own may fail
		i = slices.IndexFunc(s.lanes, (*lane).owesClient)
	}
	if i >= 0 {
		s.lanes[i].await(r)
		return
	}
	s.names.confirm(r)
	s.out.SetAppended(wire.AppendEmpty(s.out.Append(), byte(r)))
}

// run runs a statement of the proxy's own on a lane and returns its rows. It uses the extended protocol while the client has a pipeline or a
// transaction there: a simple Query would end the pipeline, and close the client's unnamed portal.
func (s *answers) run(l *lane, sql string) ([][]string, error) {
	l.rows = nil
	if synced := l.synced; synced && !l.begun {
		l.query(sql, queryHidden)
	} else {
		l.execute(sql)
		if synced {
			l.sync()
		}
	}
	err := s.receive(l)
	rows := l.rows
	l.rows = nil
	return rows, err
}

// ask sends a query of the proxy's own within a pipeline. After receive, lane.rows has its rows. bind is the body of its Bind after the names.
func (s *answers) ask(l *lane, st *backend.Statement, bind []byte) {
	l.rows = nil
	s.sendParse(l, st, parseHidden)
	l.runOwn(st.Name, bind, executeHidden)
}

// askBehind sends a query of the proxy's own while the lane may owe the answer to a statement of the client. r says what its row is for.
func (s *answers) askBehind(l *lane, st *backend.Statement, bind []byte, r reply) {
	latest := l.latest // an error is still about that statement: see distrust
	s.sendParse(l, st, parseHidden)
	l.runOwn(st.Name, bind, r)
	l.latest = latest
}

// askDescription sends Parse and Describe. After receive, lane.params and lane.described have the answer.
func (s *answers) askDescription(l *lane, st *backend.Statement, r reply) {
	l.params, l.described = nil, nil
	s.sendParse(l, st, r)
	l.send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'S', st.Name) })
	l.await(describeKept)
}

// sendParse sends Parse unless the lane's backend has the statement already. r says who gets ParseComplete: the client or the proxy.
func (s *answers) sendParse(l *lane, st *backend.Statement, r reply) {
	l.latest = st
	timed := l.needsTime(st.SQL)
	if timed {
		l.conn.Spoil(st)
	}
	if st.Name == "" {
		token := uint64(0)
		if s.names.unnamed != nil && s.names.unnamed.statement == st && !timed {
			token = s.names.unnamed.token
		}
		if r == parseHidden && token != 0 && l.conn.Unnamed == token {
			return
		}
		l.parse(st, typesFor(st, r), r)
		l.conn.Unnamed = token
		if r == parseHidden && st.Description() != nil {
			l.compare(st, r)
		}
		return
	}
	if l.conn.Has(st) {
		if r == parseReply {
			l.await(localParse)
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
		l.execute(back)
	}
	l.compare(st, r)
}

// show returns the value of a parameter on a lane.
func (s *answers) show(l *lane, name string) (string, error) {
	l.rows = nil
	l.query("SHOW "+topology.Identifier(name), queryHidden) // not SELECT: it would take the transaction's snapshot, and a later SET TRANSACTION would fail
	if err := s.receive(l); err != nil {
		return "", err
	}
	if len(l.rows) != 1 {
		return "", wire.Errorf(wire.CodeInternalError, "shard %s gave no value of %s", s.shardName(l.shard), name)
	}
	return l.rows[0][0], nil
}
