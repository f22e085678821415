package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	"shardproxy/proxy"
	"shardproxy/wire"
)

const (
	messageMax  = 64 << 10 // longest message of a client in bytes; a command is a line
	preparedMax = 100      // prepared statements of one session, and also its portals
	flushAbove  = 8 << 10  // an answer is sent when it has more bytes than this
)

// session is the life of one client of the console. Its fields belong to the goroutine that runs it. Only info reads
// some from other goroutines: these are set before the session starts, or are atomic.
type session struct {
	console   *Console
	client    *wire.Stream
	startup   *wire.Startup
	user      string
	pgBouncer bool // the client takes this console for PgBouncer's: see likePgBouncer
	id        uint32
	secret    string // of its cancel key
	started   time.Time
	active    atomic.Bool
	killed    atomic.Bool // an administrator has ended it

	cancel context.CancelCauseFunc // stops what the session waits for, nil while it does not wait; guarded by console.mu

	status   byte // of the transaction: I, T or E
	skip     bool // after an error in the extended protocol, all messages up to Sync are skipped
	prepared map[string]*statement
	portals  map[string]*portal
}

func newSession(c *Console, client *wire.Stream, startup *wire.Startup, id uint32) *session {
	return &session{
		console: c, client: client, startup: startup, user: startup.User(), pgBouncer: startup.Database() == proxy.PgBouncerDatabase,
		id: id, secret: cancelSecret(), started: time.Now(),
		status: 'I', prepared: make(map[string]*statement), portals: make(map[string]*portal),
	}
}

func (s *session) info() proxy.ClientInfo {
	state := "idle"
	if s.active.Load() {
		state = "active"
	}
	return proxy.ClientInfo{
		ID: s.id, User: s.user, Database: database, Application: s.startup.Params["application_name"], State: state,
		Address: s.client.Conn().RemoteAddr().String(), Connected: s.started, Requested: s.started, TLS: s.startup.TLS,
	}
}

// run greets the client, and answers its messages until it leaves or ctx ends.
func (s *session) run(ctx context.Context) error {
	if err := s.greet(); err != nil {
		return err
	}
	for {
		if s.client.Buffered() == 0 {
			s.client.Rest()
			s.active.Store(false)
		}
		message, err := s.client.Next(messageMax)
		switch {
		case ctx.Err() != nil, s.killed.Load():
			return tell(s.client, wire.Fatalf(wire.CodeAdminShutdown, "terminating connection due to administrator command"))
		case errors.Is(err, wire.ErrTooLong), errors.Is(err, wire.ErrMalformed):
			return s.violation(err)
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		}
		s.active.Store(true)
		if message[0] == 'X' {
			return nil
		}
		if err := s.handle(ctx, message[0], message[5:]); err != nil {
			return s.violation(err)
		}
		if err := s.client.Err(); err != nil {
			return err
		}
	}
}

func (s *session) violation(err error) error {
	return tell(s.client, wire.Fatalf(wire.CodeProtocolViolation, "%v", err))
}

func (s *session) greet() error {
	out := s.client.Append()
	for _, p := range s.console.parameters() {
		if p.reported {
			out = wire.AppendParameterStatus(out, p.name, p.value)
		}
	}
	out = append(out, 'K', 0, 0, 0, 12, byte(s.id>>24), byte(s.id>>16), byte(s.id>>8), byte(s.id))
	s.client.SetAppended(append(out, s.secret...))
	return s.ready()
}

// ready ends an answer with ReadyForQuery and sends it.
func (s *session) ready() error {
	s.client.SetAppended(wire.AppendReadyForQuery(s.client.Append(), s.status))
	return s.client.Flush()
}

// handle answers one message. An error means that the client broke the protocol.
func (s *session) handle(ctx context.Context, typ byte, body []byte) error {
	switch typ {
	case 'Q':
		text, err := wire.QueryText(body)
		if err != nil {
			return err
		}
		s.skip = false
		s.query(ctx, strings.Clone(text)) // cloned, because a change keeps names that are parts of the text
		return s.ready()
	case 'P', 'B', 'D', 'E', 'C', 'H', 'S':
		return s.extended(ctx, typ, body)
	case 'F':
		s.fail(wire.Errorf(wire.CodeFeatureNotSupported, "the console has no functions"))
		return s.ready()
	case 'd', 'c', 'f': // the rest of a COPY that failed; PostgreSQL ignores it too
		return nil
	}
	return fmt.Errorf("invalid frontend message type %d", typ)
}

// query runs the commands of a simple query, up to the first one that fails.
func (s *session) query(ctx context.Context, text string) {
	delete(s.prepared, "")
	delete(s.portals, "")
	commands, err := parse(text)
	if err != nil {
		s.fail(err)
		return
	}
	if len(commands) == 0 {
		s.write(wire.AppendEmpty(nil, 'I'))
		return
	}
	for _, c := range commands {
		st, err := s.understand(c)
		if err == nil && st.fields != nil {
			s.write(wire.AppendRowDescription(nil, st.fields))
		}
		if err == nil {
			err = s.execute(ctx, &portal{statement: st}, 0)
		}
		if err != nil {
			s.fail(err)
			return
		}
	}
}

// understand resolves a command, and checks that it may run now.
func (s *session) understand(c command) (*statement, *wire.Error) {
	st, err := s.resolve(c)
	if err == nil {
		err = s.mayRun(st)
	}
	return st, err
}

// mayRun returns an error if the user may not use the statement, if the transaction has failed and the statement does not
// end it, or if a transaction is open and the statement cannot be rolled back.
func (s *session) mayRun(st *statement) *wire.Error {
	if st.verb != nil {
		if err := s.mayUse(st.verb); err != nil {
			return err
		}
	}
	if s.status == 'E' && !st.exits {
		return wire.Errorf(wire.CodeFailedTransaction, "current transaction is aborted, commands ignored until end of transaction block")
	}
	if s.status == 'T' && st.alone {
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot run inside a transaction block", st.tag).
			WithHint("It takes effect at once and ROLLBACK would not undo it. Let your driver commit by itself (autocommit).")
	}
	return nil
}

// fail sends an error to the client. An open transaction has failed then.
func (s *session) fail(e *wire.Error) {
	s.write(e.Append(nil))
	if s.status == 'T' {
		s.status = 'E'
	}
}

// write queues a message, and sends the queue when it is long. The stream keeps any error.
func (s *session) write(message []byte) {
	s.client.Write(message)
	if s.client.Unsent() > flushAbove {
		_ = s.client.Flush()
	}
}

// notify tells the client at once how far a long command is.
func (s *session) notify(text string) {
	notice := &wire.Error{Severity: wire.SeverityNotice, Code: "00000", Message: text}
	s.write(notice.AppendNotice(nil))
	_ = s.client.Flush() // if the client has gone, session.patiently notices it
}
