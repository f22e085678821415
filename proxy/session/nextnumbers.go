package session

import (
	"context"
	"errors"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/wire"
)

// numberBlock is what a session has left of the numbers that it took from a sequence with CACHE. As in PostgreSQL, each session has blocks of its own.
type numberBlock struct {
	next, step int64
	left       int
	version    string // see cluster.Drawn
}

// newBlock makes a block of the numbers, as far as their distance stays the same.
func newBlock(numbers []int64, version string) *numberBlock {
	b := &numberBlock{next: numbers[0], left: 1, version: version}
	if len(numbers) > 1 {
		b.step = numbers[1] - numbers[0]
	}
	for b.left < len(numbers) && numbers[b.left]-numbers[b.left-1] == b.step {
		b.left++
	}
	return b
}

// take takes up to n numbers.
func (b *numberBlock) take(n int) []int64 {
	list := make([]int64, min(n, b.left))
	for i := range list {
		list[i], b.next = b.next, b.next+b.step
	}
	b.left -= len(list)
	return list
}

// nextNumbers gives what n calls of nextval would: first the rest of the session's block, then new numbers.
func (s *sequences) nextNumbers(ctx context.Context, of router.Draw, n int) (list []int64, err error) {
	if s.parameters.modes().readOnly {
		return nil, errReadOnly("nextval()")
	}
	if b := s.blocks[of.Sequence]; b != nil && b.left > 0 {
		valid, err := s.confirmVersion(ctx, of, b.version)
		if err != nil {
			return nil, err
		}
		if valid {
			list = b.take(n)
		}
	}
	for len(list) < n {
		drawn, err := s.drawNumbers(ctx, of, n-len(list))
		if err != nil {
			return nil, err
		}
		used := min(len(drawn.Numbers), n-len(list))
		list = append(list, drawn.Numbers[:used]...)
		if delete(s.blocks, of.Sequence); used < len(drawn.Numbers) {
			if s.blocks == nil {
				s.blocks = make(map[string]*numberBlock)
			}
			s.blocks[of.Sequence] = newBlock(drawn.Numbers[used:], drawn.Version)
		}
	}
	return list, nil
}

// confirmVersion reports whether the session may draw from a sequence, and whether the sequence still has this version.
func (s *sequences) confirmVersion(ctx context.Context, of router.Draw, version string) (bool, error) {
	if !s.drawsInTransaction() && s.cluster.Numbers.Leased(s.drawer(of.Identity), of.Sequence, version) {
		return true, nil
	}
	now, err := s.drawNumbers(ctx, of, 0)
	return err == nil && now.Version == version, err
}

// drawNumbers asks the first shard for n numbers, together with other sessions if it can. Unless n is 0, the result has at least one.
func (s *sequences) drawNumbers(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error) {
	if !s.drawsInTransaction() && n <= cluster.SharedNumbersMax {
		if drawn, err := s.drawShared(ctx, of, n); drawn != nil || err != nil {
			return drawn, err
		}
	}
	return s.drawAlone(ctx, of, n)
}

// drawShared waits for the statement that the proxy's sessions share. The result is nil if that had no answer for this session.
func (s *sequences) drawShared(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error) {
	canceled := s.presence.beginParking()
	defer s.presence.endWait()
	task := s.presence.waiter.Task
	r := s.cluster.Numbers.Ask(s.drawer(of.Identity), of.Sequence, n, task)
	defer context.AfterFunc(ctx, task.Wake)()
	for task != nil && !isClosed(r.Done) && !isClosed(canceled) && ctx.Err() == nil {
		task.Park()
	}
	select {
	case <-r.Done:
		var refused *wire.Error
		if errors.As(r.Err, &refused) {
			own := *refused // other sessions have the same one, and it may be reworded
			return nil, &own
		}
		return r.Drawn, nil
	case <-canceled:
		s.cluster.Numbers.Withdraw(r)
		return nil, &noBackendError{backend.ErrCanceled}
	case <-ctx.Done():
		s.cluster.Numbers.Withdraw(r)
		return nil, &noBackendError{ctx.Err()}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// drawAlone is drawNumbers with statements for this session only. Their errors are those that PostgreSQL gives for nextval.
func (s *sequences) drawAlone(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error) {
	name := backend.Literal(of.Sequence)
	nextval := fmt.Sprintf("SELECT pg_catalog.nextval(%s) FROM pg_catalog.generate_series(1, %d)", name, n)
	if n > 0 {
		rows, err := s.queryFirstShard(ctx, "nextval", of.Identity, nextval+
			" WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_sequence WHERE seqrelid OPERATOR(pg_catalog.=) "+name+"::pg_catalog.regclass AND seqcache > 1)")
		if err != nil {
			return nil, err
		}
		if len(rows) > 0 {
			numbers, err := parseNumbers(rows)
			return &cluster.Drawn{Numbers: numbers}, err
		}
	}
	discard := "; DISCARD SEQUENCES" // a backend that sessions share must keep no block of its own
	if s.drawsInTransaction() {
		discard = "" // it may know currval of temporary sequences
	}
	rows, err := s.queryFirstShard(ctx, "nextval", of.Identity, cluster.DrawSQL(of.Sequence, n)+discard)
	drawn := new(cluster.Drawn)
	if err == nil && len(rows) > 0 {
		drawn, err = cluster.ParseDrawn(rows[0])
	}
	if err == nil && n > 0 && len(drawn.Numbers) == 0 { // at the limit, or without USAGE
		drawn.Numbers, err = s.askFirstShard(ctx, "nextval", of.Identity, nextval+discard)
	}
	return drawn, err
}

// drawer returns the role that draws for the session. For an identity column that is the service user, since PostgreSQL asks for no privilege on the
// sequence there: INSERT into the table is enough.
func (s *sequences) drawer(identity bool) cluster.Drawer {
	if identity {
		return cluster.Drawer{User: s.cluster.Live().Service.ServerUser}
	}
	return cluster.Drawer{User: s.user.ServerUser, Preamble: s.parameters.impersonation()}
}

// drawsInTransaction reports whether the transaction's own backend has to draw. A transaction that has changed the schema may have created
// the sequence, and commits on the first shard in any case.
func (s *sequences) drawsInTransaction() bool { return s.tx.Open && s.tx.everywhere && !s.tx.keysOnly }
