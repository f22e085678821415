package proxy

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Only the sequences of the first shard are used. The proxy draws the numbers that a statement needs there, and puts them into
// its text or parameters before it is planned (docs/decisions/0014-sequences-live-on-the-first-shard.md).

// sequenceHome is the first shard, whose sequences serve all shards.
const sequenceHome topology.ShardID = 0

// sequences draws numbers from sequences, and knows what the session has drawn.
type sequences struct {
	*core

	current map[string]int64           // the value of currval, by sequence
	last    string                     // the sequence whose number lastval gives, "" for none, or lastOfTemporary
	locked  map[string]*lockedSequence // sequences that a COPY of this transaction cannot draw from

	// These two are methods of the runner, and the only way back up: each runs a further statement within the client's.
	attempt  func(context.Context, string) (row, caught string, err error)
	computed func(context.Context, string) (value string, err error)
}

// lastOfTemporary says that the backend which has the session's temporary sequences knows lastval.
const lastOfTemporary = topology.TemporarySchema

// fill draws the numbers that a statement needs, and puts them into its text.
func (s *sequences) fill(ctx context.Context, d *router.Drawing, sql string) (string, []router.Insertion, error) {
	values, err := s.draw(ctx, d)
	if err != nil {
		return "", nil, err
	}
	text, inserted := d.Fill(sql, func(i int) string {
		switch {
		case values[i] == drawnNull:
			return "NULL"
		case d.Draws[i].Verb >= router.DrawDefault:
			return quote(values[i])
		case values[i][0] == '-':
			return "(" + values[i] + ")"
		}
		return values[i]
	})
	return text, inserted, nil
}

// runDrawn runs a statement that needs numbers.
func (s *runner) runDrawn(ctx context.Context, d *router.Drawing, sql string) error {
	text, inserted, err := s.sequences.fill(ctx, d, sql)
	if err != nil {
		return err
	}
	sql = strings.Clone(sql)
	filled := filledText{sql, inserted, s.stmt.filled.orNil()}
	return s.withNumbers(ctx, func() error {
		t, err := s.planner.template(ctx, text)
		if err != nil {
			return err
		}
		s.stmt.filled = filled
		s.stmt.tells, s.stmt.conflicts = s.tells(t), t.Conflicts
		return s.run(ctx, t, text)
	})
}

// withNumbers runs a statement that has its numbers. If it has to run again, it does so with the same ones.
func (s *runner) withNumbers(ctx context.Context, run func() error) error {
	for {
		err := run()
		if err == nil || !looksUp(err) && s.stmt.entries.Met == nil {
			return err
		}
		if again, err := s.planner.retry(ctx, err); !again {
			return err
		}
		s.stmt.begin()
		s.stmt.sole = !s.tx.open
	}
}

// filledText is a client's text into which the proxy has put numbers, parameters, or names of views.
type filledText struct {
	sql      string // the text before that
	inserted []router.Insertion
	before   *filledText // if sql has been made in the same way: how; else nil
}

// orNil gives f as filledText.before.
func (f filledText) orNil() *filledText {
	if len(f.inserted) == 0 {
		return nil
	}
	return &f
}

// clientText gives the client's text of which sql was made, or sql if that is the client's.
func (f *filledText) clientText(sql string) string {
	for ; f != nil && len(f.inserted) > 0; f = f.before {
		sql = f.sql
	}
	return sql
}

// restore changes an error's position in the text that was sent to the position in the client's text.
func (f *filledText) restore(e *wire.Error) {
	shift := 0
	for _, in := range f.inserted {
		at := utf8.RuneCountInString(f.sql[:in.At])
		if e.Position <= at+shift {
			break
		}
		shift += min(in.Grown, e.Position-at-shift)
	}
	if e.Position > 0 {
		e.Position = max(e.Position-shift, 1)
	}
	if own := topology.CatalogSchema + "."; strings.Contains(e.Message, own) { // of a function: say what the client has said
		e.Message = strings.ReplaceAll(e.Message, own, catalogNamed(f.sql, e.Position))
	}
	if f.before != nil {
		f.before.restore(e)
	}
}

// prepareDrawn changes a Parse message whose statement draws numbers: the numbers become parameters behind the client's
// own. before says how the text has been made of the client's.
func prepareDrawn(m *wire.Parse, t *router.Template, before *filledText) (*drawn, filledText, error) {
	d := &drawn{Drawing: t.Draws, params: max(t.Params, len(m.Types)/4)}
	if d.params+len(t.Draws.Draws) > 1<<16-1 {
		return nil, filledText{}, wire.Errorf(wire.CodeProgramLimitExceeded, "the statement has too many parameters with those that its sequences need")
	}
	text, inserted := t.Draws.Fill(m.SQL, func(i int) string { return "$" + strconv.Itoa(d.params+i+1) })
	filled := filledText{strings.Clone(m.SQL), inserted, before}
	types := append(bytes.Clone(m.Types), make([]byte, 4*d.params-len(m.Types))...)
	for _, one := range t.Draws.Draws {
		types = binary.BigEndian.AppendUint32(types, parameterType(one))
	}
	m.SQL, m.Types = text, types
	return d, filled, nil
}

// drawnNull stands for NULL among the values that are drawn. No text has this byte.
const drawnNull = "\x00"

// parameterType is the type of the parameter for a number, or for another value that was drawn.
func parameterType(d router.Draw) uint32 {
	switch {
	case d.Verb >= router.DrawPrepared:
		return wire.OIDText
	case d.Verb < router.DrawDefault:
		return wire.OIDInt8
	case d.Type >= firstOwn: // each shard may have another OID for it
		return 0
	}
	return d.Type
}

// drawn belongs to a prepared statement that draws numbers: they are parameters which the proxy adds.
type drawn struct {
	*router.Drawing
	params int // how many parameters the client has
}

// describe removes the proxy's own parameters from the ParameterDescription message m.
func (d *drawn) describe(m []byte) []byte {
	if n := 7 + 4*d.params; len(m) > n {
		m = bytes.Clone(m[:n])
		binary.BigEndian.PutUint32(m[1:], uint32(n-1))
		binary.BigEndian.PutUint16(m[5:], uint16(d.params))
	}
	return m
}

// bindDrawn draws the numbers, and gives the body of a Bind message that has them behind the client's parameters.
func (s *pipeline) bindDrawn(ctx context.Context, d *drawn, body []byte) ([]byte, error) {
	b, err := wire.ParseBind(body)
	results, ok := b.ResultFormats()
	if err != nil || !ok {
		return nil, asProtocol(wire.ErrMalformed)
	}
	if b.Count() != d.params {
		return nil, wire.Errorf(wire.CodeProtocolViolation, "bind message supplies %d parameters, but prepared statement \"%s\" requires %d", b.Count(), b.Statement, d.params)
	}
	values, err := s.sequences.draw(ctx, d.Drawing)
	if err != nil {
		return nil, err
	}
	params, more := make([]int, d.params), make([][]byte, len(values))
	for i := range params {
		params[i] = i
	}
	for i, v := range values {
		if v != drawnNull {
			more[i] = []byte(v)
		}
	}
	return b.WithTexts(body[:len(body)-len(b.Rest):len(body)-len(b.Rest)], params, more, results)
}

// draw gives the values that d asks for: numbers from sequences, the results of currval, lastval and setval, and
// defaults of shard keys.
func (s *sequences) draw(ctx context.Context, d *router.Drawing) (values []string, err error) {
	sets, count := false, make(map[string]int)
	for _, one := range d.Draws {
		sets = sets || one.Verb == router.DrawSet || one.Verb == router.DrawComputed
		if one.Verb == router.DrawNext && one.Named == "" {
			count[one.Sequence]++
		}
	}
	ahead := make(map[string][]int64)
	var row, caught string // of the last DrawRow
	for _, one := range d.Draws {
		var number int64
		if one.Named != "" {
			if one.Sequence, err = s.sequenceOf(ctx, one.Named); err != nil {
				return nil, err
			}
			if one.Sequence == "" { // the sequence is NULL, and so is the result of these functions
				values = append(values, drawnNull)
				continue
			}
		}
		current, known := s.current[one.Sequence]
		switch one.Verb {
		case router.DrawDefault, router.DrawComputed:
			of := s.defaultOf
			if one.Verb == router.DrawComputed {
				of = s.computed
			}
			v, err := of(ctx, one.Sequence)
			if err != nil {
				return nil, err
			}
			values = append(values, v)
			continue
		case router.DrawRow, router.DrawCaught:
			if one.Verb == router.DrawRow {
				if row, caught, err = s.attempt(ctx, one.Sequence); err != nil {
					return nil, err
				}
				values = append(values, row)
			} else {
				values = append(values, caught)
			}
			continue
		case router.DrawPrepared:
			v, err := s.preparedStatements(ctx)
			if err != nil {
				return nil, err
			}
			values = append(values, v)
			continue
		case router.DrawNext:
			list := ahead[one.Sequence]
			if len(list) == 0 {
				n := count[one.Sequence]
				if sets || n == 0 { // one at a time: setval may come between, or the name was only known now
					n = 1
				}
				if list, err = s.takeNumbers(ctx, one, n); err != nil {
					return nil, err
				}
			}
			number, ahead[one.Sequence] = list[0], list[1:]
			s.note(one.Sequence, number)
			s.last = one.Sequence
		case router.DrawCurrent:
			if !known {
				return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "currval of sequence %s is not yet defined in this session", bareName(one.Sequence))
			}
			number = current
		case router.DrawLast:
			if s.last == "" {
				return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "lastval is not yet defined in this session")
			}
			if number = s.current[s.last]; s.last == lastOfTemporary {
				if number, err = s.lastOfTemporary(); err != nil {
					return nil, err
				}
			}
		case router.DrawSet:
			s.rerun.barred = true // a second setval would undo what other sessions draw after the first
			list, err := s.askHome(ctx, false, fmt.Sprintf("SELECT pg_catalog.setval(%s, %s, %t)", quote(one.Sequence), one.Value, one.Called))
			if err != nil {
				return nil, err
			}
			if number = list[0]; one.Called {
				s.note(one.Sequence, number)
			}
		}
		values = append(values, strconv.FormatInt(number, 10))
	}
	return values, nil
}

// lastOfTemporary asks for the number that was taken last from a temporary sequence.
func (s *sequences) lastOfTemporary() (int64, error) {
	l := s.holder()
	if l == nil {
		return 0, wire.Errorf(wire.CodeObjectNotInPrerequisite, "lastval is not yet defined in this session")
	}
	rows, err := s.answers.run(l, "SELECT pg_catalog.lastval()")
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(rows[0][0], 10, 64)
}

// takeNumbers draws n numbers from one sequence.
func (s *sequences) takeNumbers(ctx context.Context, of router.Draw, n int) ([]int64, error) {
	if own := s.locked[of.Sequence]; own != nil {
		return own.take(n)
	}
	list := s.rerun.drawnBefore[of.Sequence]
	if len(list) < n {
		var err error
		if list, err = s.askHome(ctx, of.Identity, fmt.Sprintf("SELECT pg_catalog.nextval(%s) FROM pg_catalog.generate_series(1, %d)", quote(of.Sequence), n)); err != nil {
			return nil, err
		}
	} else {
		s.rerun.drawnBefore[of.Sequence] = list[n:]
	}
	if s.tx.open && s.tx.everywhere { // a sequence that the transaction may have made or set
		return list[:n], nil
	}
	if s.rerun.drawn == nil {
		s.rerun.drawn = make(map[string][]int64)
	}
	s.rerun.drawn[of.Sequence] = append(s.rerun.drawn[of.Sequence], list[:n]...)
	return list[:n], nil
}

// defaultOf gives the value of a default expression. It uses no row, but may depend on the session's settings, so a
// shard evaluates it. Only a random uuid is made here.
func (s *sequences) defaultOf(ctx context.Context, expression string) (string, error) {
	if expression == "gen_random_uuid()" {
		var id [16]byte
		_, _ = rand.Read(id[:]) // never fails
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
		return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:]), nil
	}
	return s.valueOn(ctx, s.backends.anyShard(), expression)
}

// defaultAtHome is defaultOf for an expression that may take numbers from sequences.
func (s *sequences) defaultAtHome(ctx context.Context, expression string) (string, error) {
	l, err := s.backends.lane(ctx, sequenceHome)
	if err != nil {
		return "", err
	}
	l.writes(router.Keys{})
	return s.valueOn(ctx, sequenceHome, expression)
}

func (s *sequences) valueOn(ctx context.Context, shard topology.ShardID, expression string) (string, error) {
	rows, err := s.askOn(ctx, shard, "SELECT v, v IS NULL FROM (SELECT ("+expression+")::pg_catalog.text AS v OFFSET 0) AS d")
	if err != nil {
		return "", err
	}
	if rows[0][1] == "t" {
		return drawnNull, nil
	}
	return rows[0][0], nil
}

// sequenceOf evaluates an SQL expression as regclass, and gives the name of the sequence; "" for NULL.
func (s *sequences) sequenceOf(ctx context.Context, expression string) (string, error) {
	rows, err := s.askOn(ctx, s.backends.anyShard(), `SELECT '"' || pg_catalog.replace(n.nspname, '"', '""') || '"."' || pg_catalog.replace(c.relname, '"', '""') || '"' `+
		"FROM (SELECT ("+expression+")::pg_catalog.regclass AS v OFFSET 0) AS d JOIN pg_catalog.pg_class AS c ON c.oid = d.v JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace")
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return rows[0][0], nil
}

// askOn runs a query of the proxy's own on a shard, with the settings of the session.
func (s *sequences) askOn(ctx context.Context, shard topology.ShardID, sql string) ([][]string, error) {
	if err := s.answers.receiveAll(); err != nil {
		return nil, err
	}
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	rows, err := s.answers.run(l, sql)
	if server, ok := err.(*serverError); ok {
		server.Position = 0
		err = (*wire.Error)(server)
	}
	return rows, err
}

// forget forgets what was drawn, as DISCARD SEQUENCES does.
func (s *sequences) forget() { s.current, s.last, s.locked = nil, "", nil }

// note notes the value of currval for a sequence.
func (s *sequences) note(sequence string, number int64) {
	if s.current == nil {
		s.current = make(map[string]int64)
	}
	s.current[sequence] = number
}

// bareName gives the name of a sequence without its schema, quoted, as in messages of PostgreSQL.
func bareName(sequence string) string {
	if _, name, ok := strings.Cut(sequence, `"."`); ok {
		return `"` + name
	}
	return `"` + sequence + `"`
}

// askHome runs a query that gives bigints on the shard that has the sequences. It uses another connection than the
// session's transaction. So the numbers are on disk before anything that depends on them, and stay taken if the
// transaction is rolled back. A transaction that has changed the schema uses its own connection: it may have created
// the sequence, and commits on that shard in any case.
func (s *sequences) askHome(ctx context.Context, identity bool, sql string) (numbers []int64, err error) {
	var rows [][]string
	if s.tx.open && s.tx.everywhere && !s.tx.keysOnly {
		rows, err = s.askHomeInside(ctx, sql)
	} else {
		rows, err = s.askHomeOutside(ctx, identity, sql)
	}
	if err != nil {
		return nil, err
	}
	for _, row := range rows {
		n, err := strconv.ParseInt(row[0], 10, 64)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, n)
	}
	if len(numbers) == 0 {
		return nil, errors.New("a sequence gave no number")
	}
	return numbers, nil
}

// askHomeInside runs a query for sequences on the transaction's own backend.
func (s *sequences) askHomeInside(ctx context.Context, sql string) ([][]string, error) {
	if err := s.answers.receiveAll(); err != nil {
		return nil, err
	}
	l, err := s.backends.lane(ctx, sequenceHome)
	if err != nil {
		return nil, err
	}
	l.rows = nil
	l.writes(router.Keys{})
	l.query(sql, queryHidden)
	err = s.answers.receive(l)
	rows := l.rows
	l.rows = nil
	if server, ok := err.(*serverError); ok {
		err = (*wire.Error)(server)
	}
	return rows, err
}

// askHomeOutside runs a query for sequences on another connection than the transaction's. For an identity column that is
// one of the service user, since PostgreSQL asks for no privilege on the sequence there: INSERT into the table is
// enough.
func (s *sequences) askHomeOutside(ctx context.Context, identity bool, sql string) ([][]string, error) {
	user := s.user
	if identity {
		user = s.cluster.Live().Service
	}
	pool := func() *backend.Pool {
		return s.cluster.service.Pool(user.ServerUser, &s.routes.snap.Shards[sequenceHome])
	}
	s.inUse.resetWaiter()
	c, err := pool().Acquire(ctx, &s.presence.waiter)
	if c, err = s.cluster.pools.Outlast(ctx, &s.presence.waiter, c, err, pool); err != nil {
		return nil, s.backends.missingError(pool(), err)
	}
	defer c.Pool().Release(c)
	rows, err := c.Rows(ctx, sql)
	var refused *wire.Error
	if err != nil && !errors.As(err, &refused) {
		return nil, &laneError{shard: s.shardName(sequenceHome), err: err, undone: true}
	}
	return rows, err
}
