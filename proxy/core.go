package proxy

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"shardproxy/backend"
	"shardproxy/globalindex"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// core holds the parts of a session that statements run on: the client, the backends, and the transaction. A part uses
// only the parts below it in this picture. Four functions lead back up, as they run a further statement: keyNumber, errand, attempt and computed.
//
//	Session                       reads the client's messages
//	pipeline                      the extended protocol
//	runner, rounds                run one statement; end a round
//	writer, copier, explainer     writes in several steps, COPY, EXPLAIN (SHARDPROXY)
//	finisher                      reads with a last step or an order over several shards
//	several, sequences            one text on one shard or several, with sender, settler and definer in it; numbers of sequences
//	------------------------------ core
//	planner                       the map, and the shards of a statement
//	control                       BEGIN, COMMIT, savepoints
//	backends                      connections with the session's settings and transaction
//	temporary                     the session's temporary tables
//	answers                       what backends answer
//	inUse, replicas, quota        give backends back; which replica may answer; limits
//	presence, parameters, names   how others see the session; its settings; its prepared statements and portals
//	conversation                  the client, its transaction, round and statement
//
// Only the goroutine that runs the session may use the fields, except where a field's comment says otherwise.
type core struct {
	conversation

	names      names
	presence   presence
	parameters parameters
	quota      quota
	replicas   replicas
	inUse      inUse
	answers    answers
	temporary  temporary
	backends   backends
	control    control
	planner    planner
}

// conversation is the state that all parts of a session share: its client, its transaction, its round and its current
// statement.
type conversation struct {
	cluster *Cluster
	id      uint64
	client  *wire.Stream
	startup *wire.Startup
	user    *User
	routes  *routes
	key     wire.CancelKey
	started time.Time
	pooling PoolMode
	home    topology.ShardID // the shard for statements that any shard can answer

	lanes []*lane // the session's backends: those of the current transaction, and pinned ones. Changed only under presence.mu
	tx    clientTransaction

	round       atomic.Uint64 // number of rounds that have ended: ReadyForQuery messages sent to the client
	asked       time.Time     // when the first message of the current round arrived; zero between rounds
	requested   atomic.Int64  // the same in ns since 1970, for other goroutines: it stays between rounds
	messages    string        // the setting client_min_messages, in lower case
	extended    bool          // the current statement arrived by the extended protocol
	ignoresHold bool          // a hold has lasted too long: the current statement runs although its keys are held
	mustTell    bool          // the round runs again, as it changes global indexes which its plan does not know of: see statement.tells
	tellsKeys   bool          // statements of the round tell keys that they refer to: see router.Template.Refers
	mayEnd      bool          // the round runs again, as a procedure in it commits: see router.Template.Hides
	reads       reads
	rerun       rerun // how to run the current round again after the loss of a backend
	stmt        statement

	// orphaned: name of a shard whose pinned backend was lost with state that cannot be restored, else "": the session must end
	orphaned string
	killed   atomic.Pointer[killing] // set when an operator ends the session: see Server.KillClient
}

// beginRound notes that the client has sent the first message of a round.
func (s *conversation) beginRound(extended bool) {
	s.asked, s.extended = time.Now(), extended
	s.requested.Store(s.asked.UnixNano())
}

// statement is what the session knows of the current statement.
type statement struct {
	snap    *topology.Snapshot // the map that the statement is planned with
	args    router.Args
	shards  []topology.ShardID // where it runs
	entries router.Entries     // what the map cannot tell: see lookUp
	looked  bool               // it runs again as entries have been looked up for it
	filled  filledText         // how its text was made of the client's, if it was
	// renamed is for EXECUTE, which shards get with another statement name than the client's. In their errors,
	// positions behind the first from characters are too high by shift.
	renamed struct{ from, shift int }
	ownRead bool // the changed schema has been read since the statement ran: see readOwnSchema

	tells      bool                 // it may change entries of global indexes, which settle then writes
	reshapes   *topology.Table      // it drops columns of this table, changes their types, or changes its owner
	retypes    bool                 // and among these is the shard key
	rewrites   bool                 // it computes new values for a column that is there
	restores   []string             // SQL for all shards behind it: see router.Template
	moves      bool                 // it moves rows to other shards
	brought    bool                 // keys were brought for which foreign keys wait: see checkKeys
	creates    topology.TableName   // it creates this table, which was not there
	renames    topology.TableName   // it gives this table, or a column of it, another name
	mark       *router.TableMark    // it changes the mark of a table
	numbers    *router.NewNumbers   // it gives the rows of a table numbers, which the shards have to align
	times      *router.TimeDefaults // it makes defaults that the shards have to align
	loose      bool                 // the foreign keys that it adds need not hold for rows that are there
	conflicts  []router.Finder      // with ON CONFLICT: the global indexes in which its rows may meet others
	met        metRows              // what its new rows have met, while key ranges move
	computes   bool                 // it makes what a materialized view is to read: see writer.compute
	marks      bool                 // each shard sets a savepoint before it works for the statement: see several.marked
	sole       bool                 // it is the only statement of its transaction, so that it can be run again
	refusals   refusals             // how often it had to be planned again
	unanswered int64                // client.Given when it was sent to its shards: the client has no part of the answer while Given is the same
	muted      bool                 // the client has been told that the statement failed, and gets no more answers to it

	errands []errand // what triggers have told the proxy to do
	once    *lane    // the one whose triggers FOR EACH STATEMENT count
	depth   int      // how many errands have led to what triggers tell now

	borrows bool           // its shard is lent numbers of sequences: see several.lend
	lent    []*lentNumbers // these
	guessed bool           // the first shard runs it, and a function takes a number there that should be a shard key of that shard: see sequences.keyNumber
}

// next is begin for the client's next statement: what was looked up may be wrong for it.
func (t *statement) next() {
	t.looked, t.refusals, t.lent = false, refusals{}, nil
	t.begin()
}

// begin makes t that of a new statement: nothing of the one before is left. What stays is memory to use again, and what counts for a round.
func (t *statement) begin() {
	t.args.Keys.Reset()
	entries := t.entries
	if !t.looked {
		entries = router.Entries{}
	}
	*t = statement{
		entries: entries,
		snap:    t.snap, args: router.Args{Keys: t.args.Keys}, shards: t.shards[:0],
		lent: t.lent, refusals: t.refusals, unanswered: t.unanswered, muted: t.muted,
	}
}

// blankSession makes a session without a client or user, with its parts connected.
func (s *Server) blankSession() *Session {
	c := &Session{server: s}
	c.assemble(s.Cluster)
	a := &c.across
	c.rounds.core = &c.core
	c.runner = runner{&c.core, &a.several, &a.sequences, &a.finisher, &a.writer, &a.copier, &a.explainer}
	a.assemble(&c.core, c.runner.attempt, c.runner.computed)
	c.pipeline = pipeline{
		core: &c.core, several: &a.several, sequences: &a.sequences, finisher: &a.finisher, writer: &a.writer, rounds: &c.rounds, runner: &c.runner,
	}
	return c
}

// assemble gives each part pointers to the parts that it uses.
func (s *core) assemble(shared *Cluster) {
	talk := &s.conversation
	s.cluster, s.parameters.bound = shared, unbound
	s.names.conversation = talk
	s.presence.conversation = talk
	s.parameters.conversation = talk
	s.quota.conversation, s.quota.presence, s.quota.parameters = talk, &s.presence, &s.parameters
	s.replicas = replicas{talk, &s.presence, &s.quota}
	s.inUse = inUse{conversation: talk, presence: &s.presence, quota: &s.quota, replicas: &s.replicas}
	s.answers = answers{conversation: talk, names: &s.names, presence: &s.presence, parameters: &s.parameters, inUse: &s.inUse}
	s.temporary = temporary{conversation: talk, parameters: &s.parameters, answers: &s.answers}
	s.backends = backends{talk, &s.names, &s.presence, &s.parameters, &s.quota, &s.replicas, &s.inUse, &s.answers}
	s.control = control{talk, &s.names, &s.presence, &s.parameters, &s.quota, &s.replicas, &s.inUse, &s.answers, &s.backends, &s.temporary}
	s.planner = planner{
		conversation: talk, names: &s.names, presence: &s.presence, parameters: &s.parameters, inUse: &s.inUse, answers: &s.answers,
		backends: &s.backends, control: &s.control, temporary: &s.temporary,
	}
}

// parts are the parts of one session that run statements over several shards.
type parts struct {
	several   several
	sequences sequences
	finisher  finisher
	writer    writer
	copier    copier
	explainer explainer
}

// assemble gives each part pointers to the parts that it uses. attempt and computed each run a further statement within the client's: see sequences.
func (p *parts) assemble(
	c *core, attempt func(context.Context, string) (row, caught string, err error), computed func(context.Context, string) (string, error),
) {
	p.sequences = sequences{core: c, attempt: attempt, computed: computed}
	p.several.core, p.several.sequences, p.several.errand = c, &p.sequences, p.writer.errand
	p.finisher = finisher{core: c, several: &p.several}
	p.writer = writer{c, &p.several, &p.sequences, &p.finisher}
	p.copier = copier{c, &p.several, &p.sequences, &p.finisher}
	p.explainer = explainer{c, &p.finisher}
	c.planner.keyNumber = p.sequences.keyNumber
}

func (s *conversation) shardName(id topology.ShardID) string { return s.routes.snap.Shards[id].Name }

// logger makes a logger for each call: an idle session keeps none in memory.
func (s *conversation) logger() *slog.Logger {
	return s.cluster.cfg.Log.With("session", s.id, "user", s.user.Name, "client", s.client.Conn().RemoteAddr().String())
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

// complete sends CommandComplete for a statement whose answer the proxy makes itself.
func (s *conversation) complete(tag string) {
	s.client.SetAppended(wire.AppendCommandComplete(s.client.Append(), tag))
}

func (s *conversation) sendError(e *wire.Error) {
	s.cluster.stats.failed(e.Code)
	s.client.SetAppended(e.Append(s.client.Append()))
}

// sendNotice sends a NOTICE or WARNING of the proxy's own, if client_min_messages lets it pass.
func (s *conversation) sendNotice(severity, code, message string) {
	if s.messages == "error" || s.messages == "warning" && severity == wire.SeverityNotice {
		return
	}
	e := &wire.Error{Severity: severity, Code: code, Message: message}
	s.client.SetAppended(e.AppendNotice(s.client.Append()))
}

// sendRows answers a statement with rows that the proxy makes itself, all columns as text. In the extended protocol
// RowDescription is left out: Describe has sent it.
func (s *conversation) sendRows(names []string, rows [][]string, tag string) {
	fields := make([]wire.Field, len(names))
	for i, n := range names {
		fields[i] = wire.Field{Name: n, Type: wire.OIDText}
	}
	out := s.client.Append()
	if !s.extended {
		out = wire.AppendRowDescription(out, fields)
	}
	for _, row := range rows {
		out = wire.AppendDataRow(out, row...)
	}
	s.client.SetAppended(wire.AppendCommandComplete(out, tag))
}

// orphanError is the error that ends a session whose state on a shard was lost and cannot be restored: see
// conversation.orphaned.
func (s *conversation) orphanError() error {
	return wire.Fatalf(wire.CodeAdminShutdown, "the state of this session on shard %s was lost with its connection", s.orphaned).
		WithHint("It listened, held a lock, or had temporary tables. Connect again.")
}

// clientTransaction is the transaction block of a session.
//
//	        BEGIN                 an error
//	none ──────────► open ────────────────► failed
//	  ▲ COMMIT, ROLLBACK │ ▲ ROLLBACK TO      │
//	  └──────────────────┘ └──────────────────┘ (ROLLBACK, COMMIT: none)
//
// It is implicit if the proxy has opened it, not a BEGIN of the client: for several statements in one simple Query, or
// for a statement or pipeline that writes on several shards.
type clientTransaction struct {
	open, failed, implicit bool
	doomed                 bool                        // a shard of the transaction was lost: the client can only roll back
	log                    []logged                    // the statements that a backend must run when it joins the transaction, oldest first
	sequence               int                         // number of the newest entry in log; it only grows
	local                  *backend.Settings           // what SET LOCAL has set of the watched parameters, or nil
	before                 *backend.Settings           // the session's settings when the transaction began: a rollback restores them
	cursors                map[string]topology.ShardID // the shard of each open cursor
	held                   map[string]bool             // the cursors that outlive the transaction: WITH HOLD
	heads                  map[string][]byte           // the RowDescription for the client of some cursors: see declare
	declared               map[string]int              // sequence when each cursor was made; -1 once its transaction is over
	isolation              string                      // isolation level as PostgreSQL calls it; "" until a shard is asked
	everywhere             bool                        // it has run a statement on all shards, or tried to
	planned                bool                        // but that statement has not been sent to any shard yet
	keysOnly               bool                        // and only to change tables of keys
	read                   topology.ReadMode           // mode of SET LOCAL shardproxy.read
	onlyReads              bool                        // it is READ ONLY, and its isolation level is one that replicas have
	wanted                 []globalindex.EntryChange   // keys to which rows refer, and that no row had yet: see bringLate
	defers                 bool                        // SET CONSTRAINTS … DEFERRED has run
	untold                 error                       // an error between two statements that failed the transaction: the next statement reports it

	tableHold *tableHold         // others wait for a table to which it gives another place; nil: there is none
	placed    *topology.SetTable // the rule for the new place

	schema        *topology.Schema   // in force when the first backend joined; nil: none has
	own           *topology.Snapshot // the map with the schema as this transaction has changed it, or nil
	changes       *inspect.Changes   // the changes that own was made with
	schemaChanged bool               // the schema was changed, by the open transaction or by the statement that has just run
}

// logged is a statement that every backend of the transaction must run.
type logged struct {
	sql       string
	savepoint string            // name of the savepoint, if the statement is a SAVEPOINT
	snapshots map[string]string // of SET TRANSACTION SNAPSHOT: the name of each shard's snapshot, by the shard
	mode      bool              // the statement sets the isolation level, or read-only, or deferrable
	sequence  int
	settings  *backend.Settings // the session's settings at that time, and clientTransaction.local in local
	local     *backend.Settings
	placed    *topology.SetTable // clientTransaction.placed at that time
}

// note adds a statement to the log.
func (t *clientTransaction) note(e logged) {
	t.sequence++
	e.sequence, e.local, e.placed = t.sequence, t.local, t.placed
	t.log = append(t.log, e)
}

// lost reports whether the transaction has failed, and there is no savepoint to which the client could return.
func (t *clientTransaction) lost() bool {
	return t.failed && (t.doomed || !slices.ContainsFunc(t.log, func(e logged) bool { return e.savepoint != "" }))
}

// begin opens the transaction. sql is its BEGIN, as it is sent to the backends that join.
func (t *clientTransaction) begin(sql string, settings *backend.Settings) {
	t.open, t.failed, t.implicit, t.doomed = true, false, false, false
	t.log, t.sequence, t.local = append(t.log[:0], logged{sql: sql}), 0, nil
	t.before, t.isolation, t.everywhere, t.planned, t.untold, t.read, t.onlyReads = settings, "", false, false, nil, topology.ReadMode{}, false
	if t.changes != nil { // those of an earlier transaction of the round are in no schema yet
		t.changes = inspect.Everything
	}
}

func (t *clientTransaction) end() {
	t.open, t.failed, t.implicit, t.doomed, t.before, t.everywhere, t.planned = false, false, false, false, nil, false, false
	t.log, t.local, t.untold, t.read = t.log[:0], nil, nil, topology.ReadMode{}
	t.onlyReads, t.wanted, t.defers, t.schema = false, nil, false, nil
	for name := range t.cursors {
		if !t.held[name] {
			t.forget(name)
		}
	}
}

// declare notes the shard of a new cursor, unless the cursor is known. head is the RowDescription of its query for the
// client. It is nil if the shard's own is right; a cursor over collected rows does not know from which tables its
// columns are.
func (t *clientTransaction) declare(name string, shard topology.ShardID, head []byte) {
	if t.cursors == nil {
		t.cursors, t.heads, t.declared = make(map[string]topology.ShardID), make(map[string][]byte), make(map[string]int)
	}
	if _, known := t.cursors[name]; !known {
		t.cursors[name], t.heads[name], t.declared[name] = shard, head, t.sequence
	}
}

func (t *clientTransaction) forget(cursor string) {
	delete(t.cursors, cursor)
	delete(t.held, cursor)
	delete(t.heads, cursor)
	delete(t.declared, cursor)
}

// headOf gives the RowDescription that declare was given for the cursor of a FETCH, nil if there is none.
func (t *clientTransaction) headOf(fetch *router.Template) []byte {
	if _, open := t.cursors[fetch.Name]; !open || fetch.Kind != router.Cursor || fetch.Write {
		return nil
	}
	return t.heads[fetch.Name]
}

// takeUntold gives the error that the client has not been told yet, once.
func (t *clientTransaction) takeUntold() error {
	err := t.untold
	t.untold = nil
	return err
}

func (t *clientTransaction) fail() {
	t.untold = nil // the client gets another error now
	if t.open {
		t.failed = true
	}
}

// status gives the transaction status for ReadyForQuery.
func (t *clientTransaction) status() byte {
	switch {
	case !t.open || t.implicit:
		return 'I'
	case t.failed:
		return 'E'
	default:
		return 'T'
	}
}

// prelude is the SQL that a backend of a shard runs when it joins the transaction.
func (t *clientTransaction) prelude(shard string) string {
	if len(t.log) == 1 {
		return t.log[0].sql
	}
	var sql strings.Builder
	for _, e := range t.log {
		if e.snapshots != nil {
			sql.WriteString(importSQL(e.snapshots[shard]))
		}
		sql.WriteString(e.sql)
		sql.WriteByte(';')
	}
	return sql.String()
}

// findSavepoint gives the index in log of the latest savepoint with this name, -1 if there is none.
func (t *clientTransaction) findSavepoint(name string) int {
	for i := len(t.log) - 1; i >= 0; i-- {
		if t.log[i].savepoint == name {
			return i
		}
	}
	return -1
}
