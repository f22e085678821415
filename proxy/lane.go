package proxy

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"time"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/transaction"
	"shardproxy/wire"
)

// reply is an answer that a lane still owes for a message that was sent to it.
type reply byte

const (
	parseReply       reply = 'P' // ParseComplete
	parseHidden      reply = 'p'
	parseProbe       reply = 'o' // ParseComplete; an error is returned to the proxy, not sent to the client
	bindReply        reply = 'B' // BindComplete
	bindHidden       reply = 'b'
	describeReply    reply = 'D' // [ParameterDescription] RowDescription or NoData
	executeReply     reply = 'E' // rows, then CommandComplete, EmptyQueryResponse or PortalSuspended
	executeTag       reply = 'e' // rows for the client, but its tag in lane.tag: one of several shards
	executeHidden    reply = 'x'
	executeIdentity  reply = 'i' // its row becomes lane.identity
	executePull      reply = 'u' // rows for the first of lane.pulls
	executeMerged    reply = 'm' // rows for lane.front
	describeCompared reply = 'h' // like describeReply, for the proxy: see compare
	describeRows     reply = 'R' // RowDescription for the client, as in the simple protocol; NoData is for the proxy
	describeKept     reply = 'd' // [ParameterDescription] RowDescription or NoData, for lane.params and lane.described
	closeReply       reply = 'C' // CloseComplete
	closeHidden      reply = 'c' // CloseComplete of a statement that the proxy closes
	closePortal      reply = 'k' // CloseComplete of the proxy's own portal
	queryReply       reply = 'Q' // a simple Query for the client, up to ReadyForQuery
	queryRows        reply = 'r' // like queryReply, but only the rows: not the first of several shards
	queryTag         reply = 't' // like queryReply, but only the tag: the rows of the first shard stand for all
	queryHidden      reply = 'q' // a simple Query of the proxy's own: rows go to lane.rows
	syncReply        reply = 'S' // ReadyForQuery

	// Messages without a body that the proxy sends after the lane's answers. The value is the message's type.
	localParse  reply = '1'
	localBind   reply = '2'
	localClose  reply = '3'
	localNoData reply = 'n'
)

// endsReady reports whether ReadyForQuery ends the answer, also after an error.
func (r reply) endsReady() bool {
	return r == queryReply || r == queryRows || r == queryTag || r == queryHidden || r == syncReply
}

// undrainedMax bounds the bytes that are sent to a backend before its answers are read. It is well below what the kernel buffers.
// With more, backend and proxy could both block in writing to each other.
const undrainedMax = 32 << 10

// errorMax bounds the size of errors, notices and tags, which are decoded.
const errorMax = 1 << 20

// lane is a backend that a session holds, with the list of answers that it still owes.
type lane struct {
	shard     topology.ShardID
	be        *backend.Conn
	node      *backend.Node // the replica that the backend is connected to; nil: the primary
	known     *time.Time    // when the map in force came, at the time that the replica was chosen
	begun     bool          // the backend is in a transaction block, opened by the proxy or the client
	worked    bool          // the backend has done more for the client than describe statements
	wrote     bool          // may have written in this transaction: set for all that is not certain to be read-only
	current   bool          // the replica has all that was committed before the current statement arrived: see catchUp
	shown     bool          // the client may have seen rows of this backend: see seen
	aside     bool          // has written nothing but entries of global indexes in this transaction
	locks     bool          // at the last look, the transaction held table locks as a write does: see backends.locks
	synced    bool          // no message was sent since the last Sync or simple Query
	pushed    bool          // no message was sent since the last Flush
	failed    bool          // after an error: the server ignores all messages up to Sync
	pinned    bool          // the session keeps the backend after the transaction
	keeps     kept          // why, unless all sessions do: state of the backend that no other could get
	temporary bool          // the backend has the session's temporary objects, or had them in the open transaction
	listen    bool          // the client LISTENs on this backend
	headed    bool          // COPY: the backend has been sent the header of the data
	tells     bool          // the backend keeps what the current statement changes in global indexes: see listenFor
	marked    bool          // the backend has set the savepoint of several.marked
	late      []string      // tables of entries that the transaction has written here, of DEFERRABLE constraints: see checkEntries
	share     share

	keys router.Keys // shard keys of the rows that this transaction has written here

	taken, usedIn, joinedIn uint64 // numbers of the rounds in which the session got the backend, used it last, and began the transaction on it

	notices bool         // the client gets the notices of the proxy's own statements
	silent  bool         // the client gets no ParameterStatus of this backend
	copied  *copyNotices // takes the notices at the end of COPY FROM over several shards

	identity transaction.Identity // of the transaction, if the backend was asked for it
	stamped  topology.Epoch       // epoch by which the backend's transaction writes; 0: not known
	joined   *backend.Settings    // settings of the backend when the transaction began on it
	joinedAt int                  // clientTransaction.sequence at that time
	expect   []reply              // the answers that are owed, oldest first, from next on
	next     int
	drawn    []drawnAnswer        // those of expect whose statements have another text than the client's
	parsing  []*backend.Statement // statements whose ParseComplete is owed, oldest first
	asked    []question           // descriptions of statements that are owed, oldest first
	latest   *backend.Statement   // the statement that was used last
	void     bool                 // answers up to the next ReadyForQuery are ignored: see takeDescription
	closing  []*backend.Statement // statements whose CloseComplete is owed, oldest first
	undrain  int                  // bytes sent since the answers were last read
	tag      string               // the last command tag that the client was not sent
	rows     [][]string           // rows of the proxy's own statements; the caller empties it
	keepTag  bool                 // queryReply: the tag goes to lane.tag, not to the client
	restore  func(*wire.Error)    // see part.restore

	pulls             []*pulledRows // take the rows of executePull, oldest first; rows without one are dropped
	front             *front        // takes the rows of executeMerged
	params, described []byte        // the answer to describeKept: types of the parameters, and RowDescription
	head              []byte        // RowDescription that the client gets instead of the backend's, which knows less of the columns; or nil
}

// kept says which state keeps a session on its backend.
type kept uint8

const (
	keepsState   kept = 1 << iota // advisory locks, LISTEN and the like: up to DISCARD ALL
	keepsCursors                  // cursors WITH HOLD
	keepsObjects                  // temporary objects
)

func (k kept) String() string {
	var list []string
	for i, name := range []string{"locks or LISTEN", "cursors", "temporary tables"} {
		if k&(1<<i) != 0 {
			list = append(list, name)
		}
	}
	return strings.Join(list, ", ")
}

// noteKept tells others why the session keeps backends.
func (s *Session) noteKept() {
	why := kept(0)
	for _, l := range s.lanes {
		why |= l.keeps
	}
	if uint32(why) != s.presence.keeps.Load() {
		s.presence.keeps.Store(uint32(why))
	}
}

func (l *lane) keep(why kept) { l.pinned, l.keeps = true, l.keeps|why }

func (l *lane) unkeep(why kept, pooling PoolMode) {
	if l.keeps&why != 0 {
		l.keeps &^= why
		l.pinned = l.keeps != 0 || pooling == SessionPooling
	}
}

func (l *lane) pending() bool { return l.next < len(l.expect) }

func (l *lane) await(r reply) { l.expect = append(l.expect, r) }

func (l *lane) pop() {
	l.next++
	if l.next == len(l.expect) {
		l.expect, l.next, l.drawn = l.expect[:0], 0, l.drawn[:0]
	}
}

// drawnAnswer is an answer to a statement whose text the proxy has changed: see prepared.filled.
type drawnAnswer struct {
	at   int // in lane.expect
	text *filledText
}

// awaitOf is await for an answer to p.
func (l *lane) awaitOf(p *prepared, r reply) {
	if len(p.filled.inserted) > 0 {
		l.drawn = append(l.drawn, drawnAnswer{len(l.expect), &p.filled})
	}
	l.await(r)
}

// filled gives the text of the statement that the next answer is for, empty if it is the client's.
func (l *lane) filled() *filledText {
	for _, d := range l.drawn {
		if d.at == l.next {
			return d.text
		}
	}
	return &filledText{}
}

// send appends the messages that build makes to the backend's output.
func (l *lane) send(build func(dst []byte) []byte) {
	n := l.be.Unsent()
	l.be.SetAppended(build(l.be.Append()))
	l.undrain += l.be.Unsent() - n
	l.synced, l.pushed = false, false
}

// query appends a simple Query to the backend's output: answers.receive sends it. Outside of a transaction block it sends Sync first, if messages of the extended protocol came before: since PostgreSQL 17
// the Query itself no longer ends their transaction.
func (l *lane) query(sql string, r reply) {
	if !l.begun {
		l.sync()
	}
	l.be.SetAppended(wire.AppendQuery(l.be.Append(), sql))
	l.await(r)
	l.be.Unnamed = 0
	l.synced = true
}

// sync sends Sync, unless nothing was sent since the last one.
func (l *lane) sync() {
	if !l.synced {
		l.send(func(dst []byte) []byte { return wire.AppendEmpty(dst, 'S') })
		l.await(syncReply)
		l.synced, l.failed = true, false
	}
}

// receive reads all answers that the lane owes. It returns errSent if the client has been given an ErrorResponse. The server has then
// ignored all messages up to the next Sync.
func (s *answers) receive(l *lane) error { return s.receiveEach(l, nil) }

// receiveEach is receive. It calls ended, if that is not nil, at the end of each answer.
func (s *answers) receiveEach(l *lane, ended func(reply)) error {
	if !l.pending() {
		return nil
	}
	if err := s.push(l); err != nil {
		return err
	}
	l.undrain = 0
	var failed error
	for l.pending() {
		want := l.expect[l.next]
		err := s.answer(l)
		if err == nil {
			if ended != nil {
				ended(want)
			}
			continue
		}
		if _, ok := err.(*serverError); !ok && err != errSent {
			return err
		}
		if failed == nil {
			failed = err
		}
	}
	return failed
}

// push sends the lane's unsent messages, with a Flush if no Sync ends them, so that the backend answers.
func (s *answers) push(l *lane) error {
	if !l.synced && !l.pushed {
		l.be.SetAppended(wire.AppendEmpty(l.be.Append(), 'H'))
		l.pushed = true
	}
	if err := l.be.Flush(); err != nil {
		return s.lose(l, err)
	}
	return nil
}

// These are the types of messages that answer looks at, by what it waits for. All others pass to the client unread.
var (
	stops      = wire.TypesOf("123TntCIsEZSGWNA")
	stopsQuiet = wire.TypesOf("123TntCIsEZSGWDAN") // statements of the proxy's own: their rows too
	stopsQuery = wire.TypesOf("EZSGWNA")           // a simple Query for the client
	stopsRows  = wire.TypesOf("TCIEZSGWNA")        // one of several shards that answer together
)

// crashNotice is a part of the warning by which a server ends all connections after one of its processes has crashed.
var crashNotice = []byte("\x00C" + wire.CodeCrashShutdown + "\x00")

// answer reads the oldest answer that the lane owes to its end. For a merge it stops at the next row.
func (s *answers) answer(l *lane) error {
	want := l.expect[l.next]
	dst, stop := s.client, stops
	switch want {
	case localParse, localBind, localClose, localNoData:
		if !l.void {
			s.client.SetAppended(wire.AppendEmpty(s.client.Append(), byte(want)))
			if want == localParse {
				s.names.parseSucceeded()
			}
		}
		l.pop()
		return nil
	case queryReply:
		stop = stopsQuery
		if l.keepTag {
			stop = stopsRows
		}
	case queryRows:
		stop = stopsRows
	case queryTag:
		dst, stop = nil, stopsRows
	case queryHidden, executeHidden, executePull, executeIdentity:
		dst, stop = nil, stopsQuiet
	case executeReply:
		s.stmt.unanswered = s.client.Given()
	case executeMerged:
		if stop = stopsQuiet; l.front.done || s.stmt.muted {
			l.front.done, dst, stop = true, nil, stops
		}
	}
	if s.stmt.muted || l.void {
		dst = nil
	}
	var failed error
	if l.be.Buffered() == 0 { // the rest of the client's output waits until the shard answers: until it is sent, the round can run again
		s.client.FlushTo(s.rerun.given) // but the answers of earlier rounds must not wait
		if err := l.be.More(); err != nil {
			return s.lose(l, err)
		}
	}
	for {
		typ, err := l.be.Forward(dst, stop)
		if err != nil {
			return s.streamError(l, err)
		}
		if typ == 'D' && want == executeMerged && l.front.awaited {
			l.front.arrived = true
			return nil
		}
		var m []byte
		limit := rowMax(typ)
		if typ == 'D' && want == executePull && len(l.pulls) > 0 {
			limit = max(limit, l.pulls[0].bounds.bytesMax)
		}
		if m, err = l.be.Next(limit); typ == 'D' && errors.Is(err, wire.ErrTooLong) {
			if err := s.skipHugeRow(l); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return s.lose(l, err)
		}
		switch typ {
		case 'Z':
			l.be.Status, l.void = m[5], false
			l.pop()
			return failed
		case 'E':
			if failed = s.takeError(l, m, want); failed == nil {
				failed = errSent
			}
			if !slices.Contains(s.lanes, l) { // lost
				return failed
			}
			if want.endsReady() {
				continue // its ReadyForQuery follows
			}
			l.dropToSync()
			if l.pending() && l.expect[l.next] != syncReply {
				// The server ignores a simple Query behind a failed BEGIN, too. A Sync brings the ReadyForQuery that it would have given.
				l.be.SetAppended(wire.AppendEmpty(l.be.Append(), 'S'))
				if err := l.be.Flush(); err != nil {
					return s.lose(l, err)
				}
				l.failed = false
			}
			return failed
		case 'S':
			if l.silent {
				continue
			}
			if err := s.parameters.takeReport(m); err != nil {
				return s.lose(l, err)
			}
		case 'A', 'N':
			switch {
			case typ == 'A':
				s.late = append(s.late, s.markOwn(l, m)...)
			case bytes.Contains(m, crashNotice): // the connection ends next, and the client gets an error if that concerns it
			case l.copied != nil:
				l.copied.take(m)
			case l.notices || dst != nil && stop != stopsQuiet:
				s.client.Write(m)
			}
		case 'G':
			l.pushed = false // during COPY a server ignores Flush
			if err := s.pumpCopy(l, m, want); err != nil {
				return err
			}
		case 'W':
			return s.lose(l, errors.New("the server began a replication stream"))
		default:
			if typ == 'D' && want == executePull {
				if len(l.pulls) == 0 {
					continue
				}
				if err := l.pulls[0].add(m[5:]); err != nil {
					return err
				}
				continue
			}
			if typ == 'D' && want == executeMerged {
				if err := l.front.hold(m); err != nil {
					return err
				}
				continue
			}
			if typ == 'D' {
				row, err := wire.DataRow(m[5:])
				if err != nil {
					return s.lose(l, err)
				}
				if want == executeIdentity {
					l.identity = transaction.IdentityOf(row)
				} else {
					l.rows = append(l.rows, row)
				}
				continue
			}
			if s.takeMessage(l, want, typ, m) {
				l.pop()
				if (typ == 'T' || typ == 'n') && len(l.asked) > 0 && l.asked[0].params != nil {
					return s.takeDescription(l, m)
				}
				return nil
			}
		}
	}
}

func rowMax(typ byte) int {
	if typ == 'T' || typ == 't' || typ == 'D' {
		return 64 << 20
	}
	return errorMax
}

// writes marks the lane as one that writes rows of these shard keys.
func (l *lane) writes(keys router.Keys) {
	l.wrote, l.aside = true, false
	l.keys.Add(keys)
}

// writesEntries is writes for entries of global indexes.
func (l *lane) writesEntries(keys router.Keys) {
	aside := l.aside || !l.wrote
	l.writes(keys)
	l.aside = aside
}

// inUse makes the session's lanes, and gives their backends back to the pools.
type inUse struct {
	*conversation
	presence *presence
	quota    *quota
	replicas *replicas

	spare []*lane
}

func (s *inUse) newLane() *lane {
	if n := len(s.spare); n > 0 {
		l := s.spare[n-1]
		s.spare = s.spare[:n-1]
		*l = lane{expect: l.expect[:0], parsing: l.parsing[:0], keys: l.keys}
		return l
	}
	return &lane{}
}

// drop removes a lane from the session and gives its backend back to the pool.
func (s *inUse) drop(l *lane) {
	i := slices.Index(s.lanes, l)
	if i < 0 {
		return
	}
	s.presence.mu.Lock()
	s.lanes = slices.Delete(s.lanes, i, i+1)
	s.presence.mu.Unlock()
	s.replicas.noteSeen(l)
	if l.node != nil {
		s.replicas.noteReturned(l)
	}
	be, share := l.be, l.share
	if l.pending() || !l.synced {
		be.Broken = true // the next session must not get a backend that is at work or owes answers
	}
	*l = lane{be: be, shard: l.shard, expect: l.expect[:0], parsing: l.parsing[:0], keys: l.keys, synced: true}
	if len(s.spare) < 8 {
		s.spare = append(s.spare, l)
	}
	be.Pool().Release(be)
	s.quota.releaseShare(share)
}

// noteSeen notes what a lane has shown the session or written, at the end of its transaction or of the lane.
func (s *replicas) noteSeen(l *lane) {
	if (l.wrote || l.shown) && s.routes.replicated {
		s.reads.seen.note(l.shard, len(s.routes.snap.Shards), l.node, l.wrote)
	}
	if l.wrote {
		s.cluster.written.note(s.writtenOn(l.shard), &l.keys, s.cluster.momentOf(time.Now()))
	}
	l.wrote, l.locks, l.shown = false, false, false
	l.keys.Reset()
}
