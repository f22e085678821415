package session

import (
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/cluster/heat"
	"shardproxy/proxy/output"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// conversation is the state that all parts of a session share: its client, its transaction, its round and its current
// statement.
type conversation struct {
	identity

	cluster *cluster.Cluster
	client  *wire.Stream // only for reading
	out     output.Output
	routes  *cluster.Routes

	lanes   []*lane // the session's backends: those of the current transaction, and pinned ones. Changed only under presence.mu
	tx      transactionState
	held    heldLocks
	clock   clock
	numbers sequence.Numbers

	expected expected // see residue

	visits []visit // the shards that the current round has used
	trace  trace

	round       atomic.Uint64 // number of rounds that have ended: ReadyForQuery messages sent to the client
	asked       time.Time     // when the first message of the current round arrived; zero between rounds
	requested   atomic.Int64  // the same in ns since 1970, for other goroutines: it stays between rounds
	messages    string        // the setting client_min_messages, in lower case
	ignoresHold bool          // a hold has lasted too long: the current statement runs although its keys are held
	mustReport  bool          // the round runs again, as it changes global indexes which its plan does not know of: see changes.reports
	reportsKeys bool          // statements of the round report keys that they refer to: see router.Effects.Refers
	reads       reads
	rerun       rerun           // how to run the current round again after the loss of a backend
	stmt        *statementState // of the innermost statement that runs
	ran         heat.Round      // the statements of the current round
	statements  int64           // how many of them count for cluster.Work

	// orphaned: name of a shard whose pinned backend was lost with state that cannot be restored, else "": the session must end
	orphaned string
	killed   atomic.Pointer[killing] // set when an operator ends the session: see Registry.Kill
}

// attach gives the session its client.
func (s *conversation) attach(conn net.Conn) {
	s.client = wire.NewStream(conn)
	s.out = output.To(s.client)
}

// beginRound notes that the client has sent the first message of a round.
func (s *conversation) beginRound(extended bool) {
	if s.asked.IsZero() { // else the round runs again, or a Query ends a pipeline
		s.visits, s.trace = s.visits[:0], trace{}
	}
	s.asked, s.stmt.extended = time.Now(), extended
	s.requested.Store(s.asked.UnixNano())
}

// countStatement counts a statement of the client that is about to run. sql is the client's text.
func (s *core) countStatement(t *router.Template, sql string) {
	if s.parameters.bound == unbound {
		s.cluster.Heat.Shapes.Note(t, sql, s.parameters.env.StdStrings)
	}
	s.cluster.Stats.ByKind[t.Kind].Add(1)
	s.cluster.Stats.Writes.Add(t.Written)
	if verb := t.Utility.Tx.Verb; t.Kind != router.Set && (t.Kind != router.Tx || verb != router.Begin && verb != router.Commit) {
		s.statements++
	}
}

// noteHeat counts a statement that has just been routed to its shards, for the figures of hot keys and slow statements.
func (s *conversation) noteHeat(t *router.Template, filled *filledText, shards int) {
	s.ran.AddAs(t, filled.clientShape(t), shards)
	s.cluster.Heat.Keys.Note(t, &s.stmt.args, s.stmt.args.Keys.List)
}

// currentSchema returns the schema of the statement, with the changes that its transaction has made.
func (s *conversation) currentSchema() *topology.Schema {
	if s.tx.own != nil {
		return s.tx.own.Schema
	}
	return s.stmt.snap.Schema
}

// shardName returns the name of a shard in the session's map.
func (s *conversation) shardName(id topology.ShardID) string { return s.routes.Snap.Shards[id].Name }

// logger makes a logger for each call: an idle session keeps none in memory.
func (s *conversation) logger() *slog.Logger {
	return s.cluster.Config.Log.With("session", s.id, "user", s.user.Name, "client", s.client.Conn().RemoteAddr().String())
}

// nextMessage takes the client's next message, type and length included, of up to limit bytes of body. An error is a
// *clientError and ends the session.
func (s *conversation) nextMessage(limit int) ([]byte, error) {
	m, err := s.client.Next(limit)
	if err != nil {
		return nil, &clientError{err}
	}
	return m, nil
}

// peekMessage gives up to n bytes of the client's next message without taking them. An error ends the session.
func (s *conversation) peekMessage(n int) ([]byte, error) {
	m, err := s.client.Peek(n)
	if err != nil {
		return nil, &clientError{err}
	}
	return m, nil
}

// skipMessage takes the client's next message and drops it. An error ends the session.
func (s *conversation) skipMessage() error {
	s.client.Skip(5)
	return s.skipRest()
}

// skipRest drops the rest of a client message whose beginning has been taken. An error ends the session.
func (s *conversation) skipRest() error {
	for {
		p, err := s.client.Chunk()
		if err != nil {
			return &clientError{err}
		}
		if p == nil {
			return nil
		}
	}
}

// sendTag sends CommandComplete for a statement whose answer the proxy makes itself.
func (s *conversation) sendTag(tag string) {
	s.out.SetAppended(wire.AppendCommandComplete(s.out.Append(), tag))
}

// sendError sends the client an ErrorResponse, and counts it.
func (s *conversation) sendError(e *wire.Error) {
	s.countError(e.Code)
	s.out.SetAppended(e.Append(s.out.Append()))
}

// sendNotice sends a NOTICE or WARNING of the proxy's own, if client_min_messages lets it pass.
func (s *conversation) sendNotice(severity, code, message string) {
	if s.messages == "error" || s.messages == "warning" && severity == wire.SeverityNotice {
		return
	}
	e := &wire.Error{Severity: severity, Code: code, Message: message}
	s.out.SetAppended(e.AppendNotice(s.out.Append()))
}

// sendRows answers a statement with rows that the proxy makes itself, all columns as text. In the extended protocol
// RowDescription is left out: Describe has sent it.
func (s *conversation) sendRows(names []string, rows [][]string, tag string) {
	fields := make([]wire.Field, len(names))
	for i, n := range names {
		fields[i] = wire.Field{Name: n, Type: wire.OIDText}
	}
	out := s.out.Append()
	if !s.stmt.extended {
		out = wire.AppendRowDescription(out, fields)
	}
	for _, row := range rows {
		out = wire.AppendDataRow(out, row...)
	}
	s.out.SetAppended(wire.AppendCommandComplete(out, tag))
}

// orphanError is the error that ends a session whose state on a shard was lost and cannot be restored: see
// conversation.orphaned.
func (s *conversation) orphanError() error {
	return wire.Fatalf(wire.CodeAdminShutdown, "the state of this session on shard %s was lost with its connection", s.orphaned).
		WithHint("It listened, held a lock, or had temporary tables. Connect again.")
}

// routeTo gives the session's route to a shard.
func (s *conversation) routeTo(shard topology.ShardID) *cluster.Route { return s.routes.ToShard(shard) }

// holder gives the backend that has the session's temporary objects, nil if there is none.
func (s *conversation) holder() *lane {
	for _, l := range s.lanes {
		if l.temporary {
			return l
		}
	}
	return nil
}

// firstBegun returns the lane with the lowest shard number in the transaction, or nil.
// The order matters because the proxy knows the schema of the cluster's first shard.
func (s *conversation) firstBegun() *lane {
	var first *lane
	for _, l := range s.lanes {
		if l.begun && (first == nil || l.shard < first.shard) {
			first = l
		}
	}
	return first
}

// hasCopies reports whether a shard may have copies of rows that count on another one.
func (s *conversation) hasCopies(shard topology.ShardID) bool {
	return len(s.stmt.snap.ForeignOf(s.cluster.Snapshot(), shard)) > 0
}
