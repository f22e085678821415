package branchtest

import (
	"bytes"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/quota"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Session has the lower parts of a session, and stands for the higher ones.
type Session struct {
	Client *clients.Client
	Out    *output.Output
	Round  *attempt.Round
	Stmt   *attempt.Statement
	Params *parameters.Parameters
	Quota  *quota.Quota
	Reads  *replicas.Reads
	Set    *branch.Set
	Tx     *branch.Transaction

	Input        bytes.Buffer // the client's messages
	Events       []string     // the calls of the branch.Observer
	PrepareError error        // the result of its Preparing

	t    testing.TB
	sent output.Messages
}

// NewSession returns a session of the superuser in its first round. It gives its backends back when the test ends.
func NewSession(t testing.TB, c *cluster.Cluster) *Session {
	s, block, user := &Session{t: t}, new(transaction.Block), *c.Live().Service
	s.Client = clients.New(c, socket{session: s}, &user)
	s.Client.Routes, s.Out = c.RoutesFor(&user), &s.Client.Out
	s.Round = attempt.NewRound(s.Client, block)
	s.Stmt = attempt.NewStatement(s.Client, s.Round)
	s.Params = parameters.New(s.Client, block, s.Round, s.Stmt)
	s.Quota = quota.New(s.Client, s.Stmt, s.Params)
	s.Reads = replicas.New(s.Client, block, s.Round, s.Stmt, s.Params, s.Quota)
	s.Set = branch.NewSet(s.Client, block, s.Round, s.Stmt, s.Params, s.Quota, s.Reads, above{s})
	s.Tx, s.Stmt.Snap, s.Params.Defaults, s.Params.Base = s.Set.Tx, c.Snapshot(), c.Defaults.Load(), backend.NoSettings
	s.Params.Apply(backend.NoSettings)
	s.Round.Begin()
	t.Cleanup(s.Set.Leave)
	return s
}

// NextRound ends the round with a Sync, and begins another.
func (s *Session) NextRound() {
	Must(s.t, s.Set.SyncAll(slices.Clone(s.Set.All)))
	s.Set.EndRound(s.t.Context())
	s.Client.EndRound(time.Now())
	s.Round.Begin()
}

// Flush returns the messages that the client has got since the last call.
func (s *Session) Flush() output.Messages {
	Must(s.t, s.Out.Flush())
	sent := s.sent
	s.sent = nil
	return sent
}

// Plan returns the template of a statement.
func (s *Session) Plan(sql string) *router.Template {
	s.t.Helper()
	t, err := s.Client.Cluster.Router.Template(s.Stmt.Snap, s.Params.Env, sql, &s.Stmt.Scratch)
	Must(s.t, err)
	return t
}

// Control runs transaction control statements, each in a round of its own.
func (s *Session) Control(statements ...string) {
	s.t.Helper()
	for _, sql := range statements {
		Must(s.t, s.Tx.Run(s.t.Context(), s.Plan(sql), sql))
		s.NextRound()
	}
}

// Use is branch.Set.Use, which must succeed.
func (s *Session) Use(shard topology.ShardID) *branch.Branch {
	s.t.Helper()
	b, err := s.Set.Use(s.t.Context(), shard)
	Must(s.t, err)
	return b
}

// Value runs a statement on a shard, and returns the values of all rows, separated by commas.
func (s *Session) Value(shard topology.ShardID, sql string) string {
	s.t.Helper()
	rows, err := s.Use(shard).Run(sql)
	Must(s.t, err)
	return strings.Join(slices.Concat(rows...), ",")
}

// socket is the connection to the client.
type socket struct {
	net.Conn
	session *Session
}

func (c socket) Read(p []byte) (int, error) { return c.session.Input.Read(p) }
func (c socket) RemoteAddr() net.Addr       { return new(net.TCPAddr) }

func (c socket) Write(p []byte) (int, error) {
	c.session.sent = append(c.session.sent, p...)
	return len(p), nil
}

// above implements branch.Observer and lane.Client. It returns each error of a shard to the caller.
type above struct{ *Session }

func (a above) note(event string) { a.Events = append(a.Events, event) }

func (a above) ClientOf(*branch.Branch) lane.Client { return a }
func (a above) Entering(b *branch.Branch)           { a.note("Entering " + a.Client.ShardName(b.Shard)) }

func (a above) Entered(b *branch.Branch) { a.note("Entered " + a.Client.ShardName(b.Shard)) }

func (a above) Dropping(b *branch.Branch)          { a.note("Dropping " + a.Client.ShardName(b.Shard)) }
func (a above) Releasing()                         { a.note("Releasing") }
func (a above) RolledBackTo(int)                   { a.note("RolledBackTo") }
func (a above) Ended()                             { a.note("Ended") }
func (a above) Renumbered(_, _ *topology.Snapshot) { a.note("Renumbered") }
func (a above) HasPortal(topology.ShardID) bool    { return false }

func (a above) Preparing() error {
	a.note("Preparing")
	return a.PrepareError
}

func (a above) BeginAnswer()               { a.Stmt.BeginAnswer() }
func (a above) Confirm(lane.Reply)         {}
func (a above) TakeNotice([]byte) bool     { return false }
func (a above) RepeatsNotice([]byte) bool  { return false }
func (a above) TakeUnasked(m []byte) error { return a.Params.TakeReport(m) }
func (a above) CopyIn([]byte) error        { return errors.ErrUnsupported }

func (a above) Described(*backend.Statement, []byte, []byte, lane.Reply) error { return nil }
func (a above) TakeError(e *wire.Error, _ []byte, _ lane.Reply) error          { return (*lane.ServerError)(e) }
