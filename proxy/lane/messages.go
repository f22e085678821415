package lane

import "shardproxy/wire"

// Bind sends Bind. body is the message after the names.
func (l *Lane) Bind(portal, statement string, body []byte, r Reply) {
	l.send(func(dst []byte) []byte { return wire.AppendBind(dst, portal, statement, body) })
	l.Await(r)
}

// Describe sends Describe. kind is 'S' for a statement, and 'P' for a portal.
func (l *Lane) Describe(kind byte, name string, r Reply) {
	l.send(func(dst []byte) []byte { return wire.AppendDescribe(dst, kind, name) })
	l.Await(r)
}

// ExecutePortal sends Execute. A limit of 0 asks for all rows.
func (l *Lane) ExecutePortal(portal string, limit uint32, r Reply) {
	l.send(func(dst []byte) []byte { return wire.AppendExecute(dst, portal, limit) })
	l.Await(r)
}

// Close sends Close. kind is as for Describe.
func (l *Lane) Close(kind byte, name string, r Reply) {
	l.send(func(dst []byte) []byte { return wire.AppendClose(dst, kind, name) })
	l.Await(r)
}

// BeginBind sends the client's Bind up to its names. The caller writes the other rest bytes to the connection.
func (l *Lane) BeginBind(portal, statement string, rest int) {
	l.send(func(dst []byte) []byte { return wire.AppendBindHead(dst, portal, statement, rest) })
	l.Await(BindReply)
}

// Query appends a simple Query to the backend's output: Receive sends it. Outside of a transaction block it sends Sync first, if messages of the
// extended protocol came before: since PostgreSQL 17 the Query itself no longer ends their transaction.
func (l *Lane) Query(sql string, r Reply) {
	if l.beforeQuery(); !l.Begun {
		l.Sync()
	}
	sql, timed := l.withTime(sql)
	l.appendBehind(func(dst []byte) []byte { return wire.AppendQuery(dst, sql) })
	l.Await(r)
	l.last().timed = timed
	l.Conn.Unnamed = 0
	l.Synced, l.strayPortal = true, false
}

// Start sends a simple Query of the proxy's own at once, so that several shards work at the same time. Receive reports a failure.
func (l *Lane) Start(sql string) {
	l.Query(sql, QueryHidden)
	_ = l.Conn.Flush()
}

// Sync sends Sync, unless nothing was sent since the last one.
func (l *Lane) Sync() {
	if !l.Synced {
		l.send(func(dst []byte) []byte { return wire.AppendEmpty(dst, 'S') })
		l.Await(syncReply)
		l.Synced, l.Failed = true, false
	}
}

// Push sends the lane's unsent messages, with a Flush if no Sync ends them, so that the backend answers.
func (l *Lane) Push() error {
	l.complete()
	if err := l.Conn.Flush(); err != nil {
		return l.Lose(err)
	}
	return nil
}

// ReadyToPush is Push without the write, so that the caller can flush several lanes at once. It is false if there is nothing to send.
func (l *Lane) ReadyToPush() bool {
	if !l.Pending() || l.Conn.Unsent() == 0 && (l.Synced || l.pushed) {
		return false
	}
	l.complete()
	return true
}

// send appends the messages that build makes to the backend's output.
func (l *Lane) send(build func(dst []byte) []byte) {
	l.closeStray()
	n := l.Conn.Unsent()
	l.appendBehind(build)
	l.undrain += l.Conn.Unsent() - n
	l.Synced, l.pushed = false, false
}

// complete makes the lane's output ready to be sent.
func (l *Lane) complete() {
	l.owner.Sending()
	if !l.Synced && !l.pushed {
		l.Conn.SetAppended(wire.AppendEmpty(l.Conn.Append(), 'H'))
		l.pushed = true
	}
}
