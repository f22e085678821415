package session

import (
	"log/slog"
	"sync/atomic"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/cluster/heat"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Conversation is the state that all parts of a session share: its client, its transaction, its round and its current
// statement.
type Conversation struct {
	Identity

	Cluster *cluster.Cluster
	Client  *wire.Stream
	Routes  *cluster.Routes

	Lanes []*Lane // the session's backends: those of the current transaction, and pinned ones. Changed only under Presence.Mu
	Tx    Transaction
	held  heldLocks

	expected expected // see Residue

	visits []visit // the shards that the current round has used
	trace  trace

	Round       atomic.Uint64 // number of rounds that have ended: ReadyForQuery messages sent to the client
	Asked       time.Time     // when the first message of the current round arrived; zero between rounds
	Requested   atomic.Int64  // the same in ns since 1970, for other goroutines: it stays between rounds
	messages    string        // the setting client_min_messages, in lower case
	Extended    bool          // the current statement arrived by the extended protocol
	IgnoresHold bool          // a hold has lasted too long: the current statement runs although its keys are held
	MustReport  bool          // the round runs again, as it changes global indexes which its plan does not know of: see Statement.Reports
	ReportsKeys bool          // statements of the round report keys that they refer to: see router.Effects.Refers
	MayEnd      bool          // the round runs again, as a procedure in it commits: see router.Effects.Opaque
	Reads       Reads
	Rerun       Rerun // how to run the current round again after the loss of a backend
	Stmt        Statement
	Ran         heat.Round // the statements of the current round

	// Orphaned: name of a shard whose pinned backend was lost with state that cannot be restored, else "": the session must end
	Orphaned string
	Killed   atomic.Pointer[Killing] // set when an operator ends the session: see Server.KillClient
}

// BeginRound notes that the client has sent the first message of a round.
func (s *Conversation) BeginRound(extended bool) {
	if s.Asked.IsZero() { // else the round runs again, or a Query ends a pipeline
		s.visits, s.trace = s.visits[:0], trace{}
	}
	s.Asked, s.Extended = time.Now(), extended
	s.Requested.Store(s.Asked.UnixNano())
}

// NoteHeat counts a statement that has just been routed to its shards, for the figures of hot keys and slow statements.
func (s *Conversation) NoteHeat(t *router.Template, shards int) {
	s.Ran.Add(t, shards)
	s.Cluster.Heat.Keys.Note(t, &s.Stmt.Args, s.Stmt.Args.Keys.List)
}

// CurrentSchema returns the schema of the statement, with the changes that its transaction has made.
func (s *Conversation) CurrentSchema() *topology.Schema {
	if s.Tx.Own != nil {
		return s.Tx.Own.Schema
	}
	return s.Stmt.Snap.Schema
}

// ShardName returns the name of a shard in the session's map.
func (s *Conversation) ShardName(id topology.ShardID) string { return s.Routes.Snap.Shards[id].Name }

// Logger makes a logger for each call: an idle session keeps none in memory.
func (s *Conversation) Logger() *slog.Logger {
	return s.Cluster.Config.Log.With("session", s.ID, "user", s.User.Name, "client", s.Client.Conn().RemoteAddr().String())
}

// NextMessage takes the client's next message, type and length included, of up to limit bytes of body. An error is a
// *ClientError and ends the session.
func (s *Conversation) NextMessage(limit int) ([]byte, error) {
	m, err := s.Client.Next(limit)
	if err != nil {
		return nil, &ClientError{err}
	}
	return m, nil
}

// PeekMessage gives up to n bytes of the client's next message without taking them. An error ends the session.
func (s *Conversation) PeekMessage(n int) ([]byte, error) {
	m, err := s.Client.Peek(n)
	if err != nil {
		return nil, &ClientError{err}
	}
	return m, nil
}

// SkipMessage takes the client's next message and drops it. An error ends the session.
func (s *Conversation) SkipMessage() error {
	s.Client.Skip(5)
	return s.SkipRest()
}

// SkipRest drops the rest of a client message whose beginning has been taken. An error ends the session.
func (s *Conversation) SkipRest() error {
	for {
		p, err := s.Client.Chunk()
		if err != nil {
			return &ClientError{err}
		}
		if p == nil {
			return nil
		}
	}
}

// Complete sends CommandComplete for a statement whose answer the proxy makes itself.
func (s *Conversation) Complete(tag string) {
	s.Client.SetAppended(wire.AppendCommandComplete(s.Client.Append(), tag))
}

// SendError sends the client an ErrorResponse, and counts it.
func (s *Conversation) SendError(e *wire.Error) {
	s.CountError(e.Code)
	s.Client.SetAppended(e.Append(s.Client.Append()))
}

// SendNotice sends a NOTICE or WARNING of the proxy's own, if client_min_messages lets it pass.
func (s *Conversation) SendNotice(severity, code, message string) {
	if s.messages == "error" || s.messages == "warning" && severity == wire.SeverityNotice {
		return
	}
	e := &wire.Error{Severity: severity, Code: code, Message: message}
	s.Client.SetAppended(e.AppendNotice(s.Client.Append()))
}

// SendRows answers a statement with rows that the proxy makes itself, all columns as text. In the extended protocol
// RowDescription is left out: Describe has sent it.
func (s *Conversation) SendRows(names []string, rows [][]string, tag string) {
	fields := make([]wire.Field, len(names))
	for i, n := range names {
		fields[i] = wire.Field{Name: n, Type: wire.OIDText}
	}
	out := s.Client.Append()
	if !s.Extended {
		out = wire.AppendRowDescription(out, fields)
	}
	for _, row := range rows {
		out = wire.AppendDataRow(out, row...)
	}
	s.Client.SetAppended(wire.AppendCommandComplete(out, tag))
}

// OrphanError is the error that ends a session whose state on a shard was lost and cannot be restored: see
// Conversation.Orphaned.
func (s *Conversation) OrphanError() error {
	return wire.Fatalf(wire.CodeAdminShutdown, "the state of this session on shard %s was lost with its connection", s.Orphaned).
		WithHint("It listened, held a lock, or had temporary tables. Connect again.")
}

// routeTo gives the session's route to a shard.
func (s *Conversation) routeTo(shard topology.ShardID) *cluster.Route { return s.Routes.ToShard(shard) }

// Holder gives the backend that has the session's temporary objects, nil if there is none.
func (s *Conversation) Holder() *Lane {
	for _, l := range s.Lanes {
		if l.temporary {
			return l
		}
	}
	return nil
}

// FirstBegun gives the backend on the first of the shards that take part in the transaction, nil if there is none. What is known of the schema is what the
// first shard of all has.
func (s *Conversation) FirstBegun() *Lane {
	var first *Lane
	for _, l := range s.Lanes {
		if l.Begun && (first == nil || l.Shard < first.Shard) {
			first = l
		}
	}
	return first
}

// HasCopies reports whether a shard may have copies of rows that count on another one.
func (s *Conversation) HasCopies(shard topology.ShardID) bool {
	return len(s.Stmt.Snap.ForeignOf(s.Cluster.Snapshot(), shard)) > 0
}
