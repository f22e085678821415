package lane

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"shardproxy/internal/pgtest"
	"shardproxy/internal/postgres"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/backend/backendtest"
	"shardproxy/proxy/output"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/wire"
)

func TestMain(m *testing.M) { os.Exit(pgtest.MainNoLeaks(m)) }

// session is the Owner and the Client of a lane.
type session struct{ out output.Output }

func (*session) Sending()                                                  {}
func (*session) Answered()                                                 {}
func (*session) Fill(sql string) (string, []router.Insertion)              { return sql, nil }
func (*session) ReadAsPrepared(*backend.Statement) (before, after string)  { return "", "" }
func (*session) TakeRow(Reply, []string)                                   {}
func (*session) Lose(err error) error                                      { return &LostError{Err: err} }
func (*session) BeginAnswer()                                              {}
func (*session) Confirm(Reply)                                             {}
func (*session) TakeNotice([]byte) bool                                    { return false }
func (*session) RepeatsNotice([]byte) bool                                 { return false }
func (*session) TakeUnasked([]byte) error                                  { return nil }
func (*session) Described(*backend.Statement, []byte, []byte, Reply) error { return nil }
func (*session) CopyIn([]byte) error                                       { return errors.ErrUnsupported }

func (s *session) TakeError(e *wire.Error, m []byte, want Reply) error {
	if !want.ForClient() && want != QueryReply {
		return (*ServerError)(e)
	}
	s.out.Add(m)
	return ErrSent
}

// withLane calls use with a lane to a real server, and returns the types of the messages for the client.
func withLane(t *testing.T, shards *backendtest.Shards, use func(*Lane)) (types string) {
	t.Helper()
	s := &session{output.To(wire.NewStream(nil))}
	pool := shards.Sessions.Get(backend.Key{
		Address: fmt.Sprintf("%s:%d", shards.PG.Host, shards.PG.Port), User: postgres.Superuser, Database: "postgres",
	}, "s1")
	conn, err := pool.Acquire(t.Context(), new(backend.Waiter))
	if err != nil {
		t.Fatal(err)
	}
	defer pool.Release(conn)
	var l Lane
	l.Attach(&s.out, s, s)
	l.Reset(conn)
	answer, _ := s.out.Collect(1<<20, func() { use(&l) })
	for m := range answer.All() {
		types += string(m[:1])
	}
	return types
}

func newShard(t *testing.T) *backendtest.Shards {
	shards := backendtest.New(t, 1, "SELECT", postgres.Superuser)
	shards.Sessions.SetLimits(backend.Limits{Max: 1, Total: 1, Wait: time.Minute, Statements: 10})
	shards.Run(shards.Sessions.Run)
	return shards
}

// forClient sends a statement of the client in the extended protocol.
func forClient(l *Lane, name, sql string) {
	l.SendParse(&backend.Statement{Name: name, SQL: sql}, ParseReply)
	l.Bind("", name, BindNothing, BindReply)
	l.ExecutePortal("", 0, ExecuteReply)
}

const (
	twoRows = "VALUES (1), (2)"
	failing = "SELECT missing"
	notice  = "DO $$BEGIN RAISE NOTICE 'n'; END$$"
)

// result is what has become of the answers of a lane.
type result struct{ client, rows, tag, err string }

var receiveCases = []struct {
	name string
	send func(*Lane)
	want result
}{
	{"QueryReply", func(l *Lane) { l.Query(twoRows, QueryReply) }, result{client: "TDDC"}},
	{"KeepTag", func(l *Lane) { l.KeepTag = true; l.Query(twoRows, QueryReply) }, result{client: "TDD", tag: "SELECT 2"}},
	{"QueryRows", func(l *Lane) { l.Query(twoRows, QueryRows) }, result{client: "DD", tag: "SELECT 2"}},
	{"QueryTag", func(l *Lane) { l.Query(twoRows, QueryTag) }, result{tag: "SELECT 2"}},
	{"QueryHidden", func(l *Lane) { l.Query(twoRows, QueryHidden) }, result{rows: "12", tag: "SELECT 2"}},
	{"only the client's notice passes", func(l *Lane) { l.Execute(notice); l.Query(notice, QueryReply) }, result{client: "NC", tag: "DO"}},
	{"muted", func(l *Lane) { l.out.Mute(); forClient(l, "", twoRows) }, result{}},
	{"a local answer keeps its place", func(l *Lane) { forClient(l, "", twoRows); l.Await(LocalClose) }, result{client: "12DDC3"}},
	{"own statements in a pipeline", func(l *Lane) {
		l.Execute("SELECT 7")
		forClient(l, "", twoRows)
		l.Execute("SELECT 8")
	}, result{client: "12DDC", rows: "78", tag: "SELECT 1"}},
	{"an error drops all up to Sync", func(l *Lane) {
		forClient(l, "", failing)
		l.Await(LocalClose)
		l.Execute("SELECT 7")
		l.Sync()
		forClient(l, "", twoRows)
	}, result{client: "E12DDC", err: "sent"}},
	{"an own error stops the client's statement", func(l *Lane) { l.Execute(failing); forClient(l, "", twoRows) }, result{err: "42703"}},
	{"a Query behind a failed BEGIN is not awaited", func(l *Lane) {
		l.SetBlock(true)
		l.Execute(failing)
		l.Query(twoRows, QueryReply)
		l.SetBlock(false)
	}, result{err: "42703"}},
	{"a prepared Query behind a failed BEGIN is parsed again", func(l *Lane) {
		l.SetBlock(true)
		l.Execute(failing)
		l.QueryPrepared(twoRows, "q", router.Parameterised{SQL: twoRows})
		l.SetBlock(false)
		l.Receive()
		l.QueryPrepared(twoRows, "q", router.Parameterised{SQL: twoRows})
	}, result{client: "TDDC"}},
	{"a named question behind both is parsed again", func(l *Lane) {
		question := &backend.Statement{Name: "behind", SQL: "SELECT 7"}
		l.SetBlock(true)
		l.Execute(failing)
		l.QueryPrepared(twoRows, "q", router.Parameterised{SQL: twoRows})
		l.Ask(question, BindNothing)
		l.SetBlock(false)
		l.Drain()
		l.Ask(question, BindNothing)
	}, result{rows: "7", tag: "SELECT 1"}},
	{"a named question is sent again with the text", func(l *Lane) {
		question := &backend.Statement{Name: "replayed", SQL: "SELECT 7"}
		l.Query("BEGIN", QueryHidden)
		l.SetBlock(true)
		for i := range 3 { // the backend lacks the question, has it, and must replace it
			if i == 2 {
				l.Conn.Spoil(question)
			}
			l.QueryPrepared(twoRows, "outdated", router.Parameterised{SQL: failing})
			l.AskBehind(question, BindNothing, ExecuteHidden)
			l.Receive()
		}
		l.Query("COMMIT", QueryHidden)
		l.SetBlock(false)
	}, result{client: "TDDCTDDCTDDC", rows: "777", tag: "COMMIT"}},
	{"a statement is parsed once", func(l *Lane) { forClient(l, "a", twoRows); forClient(l, "a", twoRows) }, result{client: "12DDC12DDC"}},
	{"an ignored Parse is sent again", func(l *Lane) {
		l.Execute(failing)
		forClient(l, "b", twoRows)
		l.Drain()
		forClient(l, "b", twoRows)
	}, result{client: "12DDC"}},
	{"the unnamed portal outlasts an own Query", func(l *Lane) {
		l.Query("BEGIN", QueryHidden)
		l.ParseUnnamed(twoRows, ParseReply)
		l.Bind(l.NameNewPortal("", true), "", BindNothing, BindReply)
		l.ExecutePortal(l.PortalName(""), 1, ExecuteReply)
		l.Query("SELECT 7", QueryHidden)
		l.ExecutePortal(l.PortalName(""), 0, ExecuteReply)
		l.Query("COMMIT", QueryHidden)
	}, result{client: "12DsDC", rows: "7", tag: "COMMIT"}},
	{"FATAL", func(l *Lane) { l.Query("DO $$BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); END$$", QueryReply) }, result{err: "lost"}},
	{"a closed connection", func(l *Lane) { l.Conn.Conn().Close(); forClient(l, "", twoRows) }, result{err: "lost"}},
}

func TestReceive(t *testing.T) {
	shards := newShard(t)
	for _, c := range receiveCases {
		var got result
		got.client = withLane(t, shards, func(l *Lane) {
			c.send(l)
			l.Sync()
			switch err := l.Receive().(type) {
			case nil:
			case *ServerError:
				got.err = err.Code
			case *LostError:
				got.err = "lost"
			default:
				if got.err = err.Error(); err == ErrSent {
					got.err = "sent"
				}
			}
			got.rows, got.tag = strings.Join(slices.Concat(l.Rows...), ""), l.Tag
			if idle := c.want.err != "lost"; l.Pending() || l.IsIdle() != idle {
				t.Errorf("%s: Owing, IsIdle = %d, %t, want 0, %t", c.name, l.Owing(), l.IsIdle(), idle)
			}
		})
		if got != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.want)
		}
	}
}

func TestCollectKeepsPortalsApart(t *testing.T) {
	bounds := &rowbuf.Bounds{BytesMax: 1 << 20, RowsMax: 100}
	buffers := []*rowbuf.Buffer{{Bounds: bounds}, {Bounds: bounds}}
	types := withLane(t, newShard(t), func(l *Lane) {
		for i, into := range buffers {
			l.ParseUnnamed("SELECT generate_series(0, $1::int)", ParseHidden)
			l.Bind(OwnPortal, "", BindTexts(fmt.Sprint(i)), BindHidden)
			l.Collect(OwnPortal, into)
		}
		l.Sync()
		if err := l.Receive(); err != nil || l.Rows != nil {
			t.Errorf("Receive = %v with Rows %q, want neither", err, l.Rows)
		}
	})
	if types != "" || buffers[0].Rows != 1 || buffers[1].Rows != 2 {
		t.Errorf("the buffers have %d and %d rows, and the client %q, want 1, 2 and nothing", buffers[0].Rows, buffers[1].Rows, types)
	}
}

func TestRestorePosition(t *testing.T) {
	text := FilledText{SQL: "SELECT 'ä', x", Inserted: []router.Insertion{{At: len("SELECT 'ä', "), Grown: 5}}}
	for sent, want := range map[int]int{0: 0, 12: 12, 13: 12, 17: 12, 18: 13} {
		e := wire.Error{Position: sent}
		if text.Restore(&e); e.Position != want {
			t.Errorf("Restore(position %d) = %d, want %d", sent, e.Position, want)
		}
	}
}

func TestPreparedQueryCountsAsOneStatement(t *testing.T) {
	var completed wire.Tally
	types := withLane(t, newShard(t), func(l *Lane) {
		l.Conn.Completed = &completed
		l.Query("BEGIN", QueryHidden)
		l.SetBlock(true)
		l.QueryPrepared(twoRows, "q", router.Parameterised{SQL: twoRows})
		l.Receive()
		l.QueryNow("COMMIT")
	})
	if types != "TDDC" || completed.Statements.Load() != 1 {
		t.Errorf("the client got %q of %d statements, want TDDC of one", types, completed.Statements.Load())
	}
}
