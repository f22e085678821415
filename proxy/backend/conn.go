package backend

import (
	"cmp"
	"context"
	"encoding/binary"
	"strings"
	"sync"
	"time"

	"shardproxy/topology"
	"shardproxy/wire"
)

// Conn is one connection to PostgreSQL. Only the session that acquired it uses its stream.
type Conn struct {
	*wire.Stream
	Key      wire.CancelKey
	Params   map[string]string // as reported at login
	Status   byte              // of the last ReadyForQuery: I, T, E
	Settings *Settings         // the settings it carries; nil: unknown, so all are reset before the next use
	Origin   *Origin           // the parameters it began with; nil: not read yet
	Epoch    topology.Epoch    // its stamp: the epoch of the map by which its session planned; 0: none
	Broken   bool              // its state is unknown: Release closes it
	Standby  bool              // the server was a replica when the connection was made
	Unnamed  uint64            // number of the Parse that made its unnamed statement; 0: no session relies on that statement

	pool  *Pool
	gate  *gate // the gate through which its session entered
	held  held
	born  time.Time
	since time.Time // when it became idle

	borrowed bool // see SetBorrowed
	planned  bool // the server has the prepared statement of rowsPrepared

	generation int64 // generation of the pool at the time of the dial
	schema     int64 // value of Pools.schema at the time of the dial

	cancelMu sync.Mutex // held while a cancel for the current user is on its way
}

// Born returns when the connection was made.
func (c *Conn) Born() time.Time { return c.born }

// Cancel asks the server to cancel the statement that the connection runs. It returns once the server has taken the
// request.
func (c *Conn) Cancel(ctx context.Context) error {
	return c.pool.dialer.Cancel(ctx, c.pool.key, c.Key)
}

// LockCancel keeps the connection from being released until UnlockCancel. So a cancel request cannot hit the
// statement of the next session.
func (c *Conn) LockCancel() { c.cancelMu.Lock() }

// UnlockCancel ends LockCancel.
func (c *Conn) UnlockCancel() { c.cancelMu.Unlock() }

// Spoke reports whether the server has sent something that has not been read, or has closed the connection.
func (c *Conn) Spoke() bool { return !c.quiet() }

// quiet reports whether the server has neither closed the connection nor sent anything since the connection became
// idle.
func (c *Conn) quiet() bool { return c.Buffered() == 0 && !wire.Spoke(c.Conn()) }

// Rows runs a statement of the proxy's own, with text parameters, and returns its rows in text format. A statement
// that the server refuses gives a *wire.Error. After any other error, and when ctx ends before the answer has come,
// the connection is Broken.
func (c *Conn) Rows(ctx context.Context, sql string, args ...string) ([][]string, error) {
	var bind []byte
	if len(args) > 0 {
		bind = bindOfTexts(args)
	}
	c.appendStatement(sql, nil, bind)
	return c.rows(ctx)
}

// RowsByName is Rows for a statement that the backend has prepared.
func (c *Conn) RowsByName(ctx context.Context, name string, args ...string) ([][]string, error) {
	out := wire.AppendBind(c.Append(), "", name, bindOfTexts(args))
	c.SetAppended(wire.AppendEmpty(wire.AppendExecute(out, "", 0), 'S'))
	return c.rows(ctx)
}

// bindOfTexts returns the body of Bind after the names, for parameters and results as text.
func bindOfTexts(args []string) []byte {
	bind := binary.BigEndian.AppendUint16([]byte{0, 0}, uint16(len(args)))
	for _, a := range args {
		bind = append(binary.BigEndian.AppendUint32(bind, uint32(len(a))), a...)
	}
	return append(bind, 0, 0)
}

// Execute is Rows for a statement of which only the command tag matters. bind is the body of Bind after the names, nil for a simple Query.
func (c *Conn) Execute(ctx context.Context, sql string, types, bind []byte) (tag string, err error) {
	c.appendStatement(sql, types, bind)
	err = c.receive(ctx, nil, func(of string) { tag = of })
	return tag, err
}

func (c *Conn) appendStatement(sql string, types, bind []byte) {
	if bind == nil {
		c.SetAppended(wire.AppendQuery(c.Append(), sql))
		return
	}
	out := wire.AppendBind(wire.AppendParse(c.Append(), "", sql, types), "", "", bind)
	c.SetAppended(wire.AppendEmpty(wire.AppendExecute(out, "", 0), 'S'))
}

// rowsPrepared is Rows for a connection that runs one statement again and again, and no other: the server parses and
// plans it once.
func (c *Conn) rowsPrepared(ctx context.Context, sql string) ([][]string, error) {
	out := c.Append()
	if !c.planned {
		out = wire.AppendParse(out, "again", sql, nil)
	}
	out = wire.AppendBind(out, "", "again", make([]byte, 6))
	c.SetAppended(wire.AppendEmpty(wire.AppendExecute(out, "", 0), 'S'))
	rows, err := c.rows(ctx)
	c.planned = err == nil
	return rows, err
}

// rows is receive for the rows of all statements.
func (c *Conn) rows(ctx context.Context) (rows [][]string, err error) {
	err = c.receive(ctx, &rows, nil)
	return rows, err
}

// receive sends what the stream has appended, and reads the answer up to ReadyForQuery. It appends to rows, and calls completed with each command tag.
// Both may be nil.
func (c *Conn) receive(ctx context.Context, rows *[][]string, completed func(tag string)) (err error) {
	stop := context.AfterFunc(ctx, func() { _ = c.Conn().SetDeadline(time.Unix(1, 0)) })
	defer func() {
		if !stop() {
			c.Broken = true
			err = cmp.Or(err, ctx.Err())
		}
	}()
	c.Unnamed = 0
	if err := c.Flush(); err != nil {
		return err
	}
	var refused error
	for {
		m, err := c.Next(rowMax)
		if err != nil {
			c.Broken = true
			return err
		}
		switch m[0] {
		case 'C':
			if completed != nil {
				completed(strings.TrimSuffix(string(m[5:]), "\x00"))
			}
		case 'D':
			if rows == nil {
				continue
			}
			row, err := wire.DataRow(m[5:])
			if err != nil {
				c.Broken = true
				return err
			}
			*rows = append(*rows, row)
		case 'E':
			e, err := wire.DecodeError(m[5:])
			if err != nil || e.Fatal() {
				c.Broken = true
				return cmp.Or[error](err, e)
			}
			refused = e
		case 'Z':
			c.Status = m[5]
			return refused
		}
	}
}

// rowMax bounds one message of an answer to Rows, in bytes.
const rowMax = 64 << 20

func (c *Conn) close() {
	if !c.Broken && c.Err() == nil {
		c.Write(wire.AppendEmpty(nil, 'X'))
		_ = c.Stream.Conn().SetWriteDeadline(time.Now().Add(time.Second))
		_ = c.Flush()
	}
	_ = c.Stream.Conn().Close()
}
