package session

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"shardproxy/internal/sqlstate"
	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Only the sequences of the first shard are used. The proxy draws the numbers that a statement needs there, and puts them into
// its text or parameters before it is planned (docs/decisions/0014-sequences-live-on-the-first-shard.md).

// sequences draws numbers from sequences, and knows what the session has drawn.
type sequences struct {
	*core

	sequenceValues

	locked map[string]*lockedSequence // sequences that a COPY of this transaction cannot draw from

	streams Streams

	// computed is a method of the runner, and the only way back up: it runs a further statement within the client's.
	computed func(context.Context, string) (value string, err error)
}

// sequenceValues is what a session has drawn from sequences. It outlives transactions.
type sequenceValues struct {
	current map[string]int64            // the value of currval, by sequence
	schemas map[string]*topology.Schema // the schema in which each of these sequences was drawn from
	blocks  map[string]*numberBlock     // by sequence
	last    string                      // the sequence whose number lastval gives, "" for none, or lastOfTemporary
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
			return backend.Literal(values[i])
		case values[i][0] == '-':
			return "(" + values[i] + ")"
		}
		return values[i]
	})
	return text, inserted, nil
}

// drawnNull stands for NULL among the values that are drawn.
const drawnNull = copydata.Null

// parameterType is the type of the parameter for a number, or for another value that was drawn.
func parameterType(d router.Draw) uint32 {
	switch {
	case d.Verb >= router.DrawPrepared:
		return wire.OIDText
	case d.Verb < router.DrawDefault:
		return wire.OIDInt8
	case d.Type >= wire.OIDFirstOwn: // each shard may have another OID for it
		return 0
	}
	return d.Type
}

// draw gives the values that d asks for: numbers from sequences, the results of currval, lastval and setval, and
// defaults of shard keys.
func (s *sequences) draw(ctx context.Context, d *router.Drawing) ([]string, error) {
	return s.drawWith(ctx, d, clientParams{})
}

// drawWith is draw for a statement with parameters.
func (s *sequences) drawWith(ctx context.Context, d *router.Drawing, params clientParams) (values []string, err error) {
	if d.Command != "" && s.parameters.modes().readOnly {
		return nil, errReadOnly(d.Command)
	}
	sets, count := false, make(map[string]int)
	for _, one := range d.Draws {
		sets = sets || one.Verb == router.DrawSet || one.Verb == router.DrawComputed
		if one.Verb == router.DrawNext && one.Named == "" {
			count[one.Sequence]++
		}
	}
	ahead := make(map[string][]int64)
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
		case router.DrawDefault, router.DrawComputed, router.DrawPrepared, router.DrawTotals, router.DrawPositions, router.DrawCreateSlot, router.DrawDropSlot:
			v, err := s.textOf(ctx, one, params)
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
			if !known || s.isDropped(one.Sequence) {
				return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "currval of sequence %s is not yet defined in this session", bareName(one.Sequence))
			}
			number = current
		case router.DrawLast:
			if s.last == "" || s.isDropped(s.last) {
				return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "lastval is not yet defined in this session")
			}
			if number = s.current[s.last]; s.last == lastOfTemporary {
				if number, err = s.lastOfTemporary(); err != nil {
					return nil, err
				}
			}
		case router.DrawSet:
			s.rerun.barred = true // a second setval would undo what other sessions draw after the first
			list, err := s.askFirstShard(ctx, "setval", false, fmt.Sprintf("SELECT pg_catalog.setval(%s, %s, %t)", backend.Literal(one.Sequence), one.Value, one.Called))
			if err != nil {
				return nil, err
			}
			delete(s.blocks, one.Sequence)
			if number = list[0]; one.Called {
				s.note(one.Sequence, number)
			}
		}
		values = append(values, strconv.FormatInt(number, 10))
	}
	return values, nil
}

// textOf is draw for one value that is no number of a sequence.
func (s *sequences) textOf(ctx context.Context, d router.Draw, params clientParams) (string, error) {
	switch d.Verb {
	case router.DrawComputed:
		return s.computed(ctx, d.Sequence)
	case router.DrawPrepared:
		return s.preparedStatements(ctx)
	case router.DrawTotals:
		return s.planner.totals(ctx, d.Sequence)
	case router.DrawPositions:
		return s.positions(ctx, d.Called)
	case router.DrawCreateSlot, router.DrawDropSlot:
		return s.changeSlots(ctx, d, params)
	}
	return s.defaultOf(ctx, d.Sequence)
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

// defaultOf gives the value of a default expression. It uses no row, but may depend on the session's settings, so a
// shard evaluates it. Only a random uuid is made here.
func (s *sequences) defaultOf(ctx context.Context, expression string) (string, error) {
	if expression == router.RandomUUID {
		var id [16]byte
		_, _ = rand.Read(id[:]) // never fails
		id[6], id[8] = id[6]&0x0f|0x40, id[8]&0x3f|0x80
		return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:]), nil
	}
	return s.valueOn(ctx, s.backends.anyShard(), expression)
}

// defaultOnFirstShard is defaultOf for an expression that may take numbers from sequences.
func (s *sequences) defaultOnFirstShard(ctx context.Context, expression string) (string, error) {
	l, err := s.backends.lane(ctx, firstShard)
	if err != nil {
		return "", err
	}
	l.writes(router.Keys{})
	return s.valueOn(ctx, firstShard, expression)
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
func (s *sequences) forget() { s.sequenceValues, s.locked = sequenceValues{}, nil }

// note notes the value of currval for a sequence.
func (s *sequences) note(sequence string, number int64) {
	if s.current == nil {
		s.current = make(map[string]int64)
	}
	if s.schemas == nil {
		s.schemas = make(map[string]*topology.Schema)
	}
	s.current[sequence], s.schemas[sequence] = number, s.currentSchema()
}

// isDropped reports whether a sequence was dropped since the session has drawn from it.
func (s *sequences) isDropped(sequence string) bool {
	return s.currentSchema().HasDropped(s.schemas[sequence], sequence)
}

func errReadOnly(command string) error {
	return wire.Errorf(wire.CodeReadOnlyTransaction, "cannot execute %s in a read-only transaction", command)
}

// bareName gives the name of a sequence without its schema, quoted, as in messages of PostgreSQL.
func bareName(sequence string) string {
	if _, name, ok := strings.Cut(sequence, `"."`); ok {
		return `"` + name
	}
	return `"` + sequence + `"`
}

// askFirstShard is queryFirstShard for a query that gives at least one bigint.
func (s *sequences) askFirstShard(ctx context.Context, calls string, identity bool, sql string) ([]int64, error) {
	rows, err := s.queryFirstShard(ctx, calls, identity, sql)
	if err != nil {
		return nil, err
	}
	if len(rows) == 0 {
		return nil, errors.New("a sequence gave no number")
	}
	return parseNumbers(rows)
}

// parseNumbers reads rows of one bigint.
func parseNumbers(rows [][]string) (numbers []int64, err error) {
	numbers = make([]int64, len(rows))
	for i := 0; i < len(rows) && err == nil; i++ {
		numbers[i], err = strconv.ParseInt(rows[i][0], 10, 64)
	}
	return numbers, err
}

// queryFirstShard runs a query on the shard that has the sequences. It uses another connection than the session's transaction, except as
// drawsInTransaction says. So the numbers are on disk before anything that depends on them, and stay taken if the
// transaction is rolled back. calls is the function by which the query changes the sequence, "" for none.
func (s *sequences) queryFirstShard(ctx context.Context, calls string, identity bool, sql string) ([][]string, error) {
	switch {
	case calls != "" && s.parameters.modes().readOnly:
		return nil, errReadOnly(calls + "()")
	case s.drawsInTransaction():
		return s.askInTransaction(ctx, sql)
	}
	as := s.drawer(identity)
	if calls != "" {
		sql = as.Preamble + sql
	}
	for { // the query may have waited for a handover
		before := s.cluster.Snapshot()
		handed := func(now *topology.Snapshot) bool {
			return now.Shards[firstShard].Name != before.Shards[firstShard].Name
		}
		rows, err := s.askOutsideTransaction(ctx, &before.Shards[firstShard], as.User, sql)
		if before.MayHandOver(firstShard) && sqlstate.Is(err, "2200H") { // a handover uses the sequences up
			err = cmp.Or(s.planner.awaitMap(ctx, catchUpTime, handed, 0, true), err)
		}
		if !handed(s.cluster.Snapshot()) {
			return rows, err
		}
	}
}

// askInTransaction runs a query for sequences on the transaction's own backend.
func (s *sequences) askInTransaction(ctx context.Context, sql string) ([][]string, error) {
	if err := s.answers.receiveAll(); err != nil {
		return nil, err
	}
	l, err := s.backends.lane(ctx, firstShard)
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

// askOutsideTransaction runs a query for sequences on a connection of user that is not the transaction's.
func (s *sequences) askOutsideTransaction(ctx context.Context, first *topology.Shard, user, sql string) ([][]string, error) {
	pool := func() *backend.Pool {
		return s.cluster.Service.Pool(user, first)
	}
	s.inUse.resetWaiter()
	c, err := pool().Acquire(ctx, &s.presence.waiter)
	if c, err = s.cluster.Pools.Outlast(ctx, &s.presence.waiter, c, err, pool); err != nil {
		return nil, s.backends.missingError(pool(), err)
	}
	defer c.Pool().Release(c)
	rows, err := c.Rows(ctx, sql)
	var refused *wire.Error
	if err != nil && !errors.As(err, &refused) {
		return nil, &laneError{shard: first.Name, err: err, undone: true}
	}
	if refused != nil {
		s.rewordDenied(refused)
	}
	return rows, err
}
