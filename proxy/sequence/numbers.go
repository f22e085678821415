package sequence

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Numbers draws from sequences for one session.
type Numbers struct {
	History History

	session Session
	locked  map[string]*lockedSequence

	// The numbers that the current round has drawn, and those of its last run, by sequence.
	drawn, reusable map[string][]int64
}

// Session reaches the first shard for Numbers.
type Session interface {
	Schema() *topology.Schema
	ReadOnly() bool
	// MayHaveAltered reports whether the open transaction may have created, altered or locked a sequence.
	MayHaveAltered() bool
	// DrawsInTransaction reports whether Query uses the transaction's own backend.
	DrawsInTransaction() bool

	// Query runs sql on the first shard. calls is the function by which sql changes the sequence, or "". identity is router.Draw.Identity.
	Query(ctx context.Context, calls string, identity bool, sql string) ([][]string, error)
	QueryInTransaction(ctx context.Context, sql string) ([][]string, error)
	// DrawShared draws by a statement that sessions share. The result is nil if that statement had no answer for this session.
	DrawShared(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error)
	// Leased reports whether the proxy knows, without a query, that the session may use a block of this version.
	Leased(of router.Draw, version string) bool

	// ProxyBlocks returns the blocks that sessions share, nil if each session has its own.
	ProxyBlocks() *cluster.ProxyBlocks
	// Refill is cluster.Numbers.Refill with the session's role.
	Refill(of router.Draw)
	// EndPeerBlocks tells the other proxies to drop their blocks. It does not wait for them.
	EndPeerBlocks()

	// SequenceOf evaluates an expression as regclass. The result is "" for NULL.
	SequenceOf(ctx context.Context, expression string) (string, error)
	// LastOfTemporary returns lastval of the backend that has the session's temporary sequences.
	LastOfTemporary() (int64, error)
}

// Null stands for NULL among the values that are drawn.
const Null = copydata.Null

// For returns the Numbers of a new session.
func For(session Session) Numbers { return Numbers{session: session} }

// Draw returns the values that d asks for, as text. other gives the values that are no numbers of sequences, such as defaults.
func (s *Numbers) Draw(ctx context.Context, d *router.Drawing, other func(router.Draw) (string, error)) (values []string, err error) {
	if d.Command != "" && s.session.ReadOnly() {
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
			if one.Sequence, err = s.session.SequenceOf(ctx, one.Named); err != nil {
				return nil, err
			}
			if one.Sequence == "" { // the sequence is NULL, and so is the result of these functions
				values = append(values, Null)
				continue
			}
		}
		current, known := s.History.current[one.Sequence]
		switch one.Verb {
		case router.DrawDefault, router.DrawComputed, router.DrawPrepared, router.DrawTotals, router.DrawPositions, router.DrawCreateSlot, router.DrawDropSlot:
			v, err := other(one)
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
				if list, err = s.take(ctx, one, n); err != nil {
					return nil, err
				}
			}
			number, ahead[one.Sequence] = list[0], list[1:]
			s.note(one.Sequence, number)
			s.History.last = one.Sequence
		case router.DrawCurrent:
			if !known || s.isDropped(one.Sequence) {
				return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "currval of sequence %s is not yet defined in this session", bareName(one.Sequence))
			}
			number = current
		case router.DrawLast:
			if s.History.last == "" || s.isDropped(s.History.last) {
				return nil, ErrNoLast()
			}
			if number = s.History.current[s.History.last]; s.History.last == lastOfTemporary {
				if number, err = s.session.LastOfTemporary(); err != nil {
					return nil, err
				}
			}
		case router.DrawSet:
			sql := fmt.Sprintf("SELECT pg_catalog.setval(%s, %s, %t)", backend.Literal(one.Sequence), one.Value, one.Called)
			list, err := s.askFirstShard(ctx, "setval", false, sql)
			if err != nil {
				return nil, err
			}
			s.endBlocks(one.Sequence)
			if err := s.AnnounceSetval([]string{one.Sequence}, func(sql string) ([][]string, error) { return s.query(ctx, "", false, sql) }); err != nil {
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

// EndRound forgets which numbers the round has drawn: it will not run again.
func (s *Numbers) EndRound() { s.drawn, s.reusable = nil, nil }

// RestartRound has the next run of the round get the numbers of this run, so that the sequences show no gap.
func (s *Numbers) RestartRound() { s.drawn, s.reusable = nil, s.drawn }

// take draws n numbers from one sequence.
func (s *Numbers) take(ctx context.Context, of router.Draw, n int) ([]int64, error) {
	if own := s.locked[of.Sequence]; own != nil {
		return own.take(n)
	}
	list := s.reusable[of.Sequence]
	if len(list) < n {
		var err error
		if list, err = s.nextNumbers(ctx, of, n); err != nil {
			return nil, err
		}
	} else {
		s.reusable[of.Sequence] = list[n:]
	}
	if s.session.MayHaveAltered() { // a rollback may undo these numbers
		return list[:n], nil
	}
	if s.drawn == nil {
		s.drawn = make(map[string][]int64)
	}
	s.drawn[of.Sequence] = append(s.drawn[of.Sequence], list[:n]...)
	return list[:n], nil
}

func (s *Numbers) query(ctx context.Context, calls string, identity bool, sql string) ([][]string, error) {
	if calls != "" && s.session.ReadOnly() {
		return nil, errReadOnly(calls + "()")
	}
	return s.session.Query(ctx, calls, identity, sql)
}

// askFirstShard is query for a query that gives at least one bigint.
func (s *Numbers) askFirstShard(ctx context.Context, calls string, identity bool, sql string) ([]int64, error) {
	rows, err := s.query(ctx, calls, identity, sql)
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
