package sequence

import (
	"context"
	"fmt"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
)

// block is what a session has left of the numbers that it took from a sequence with CACHE. As in PostgreSQL, each session has blocks of its own.
// With cluster.ProxyBlocks, it only has the numbers that it cannot share.
type block struct {
	next, step int64
	left       int
	version    string // see cluster.Drawn
}

// newBlock makes a block of the numbers, as far as their distance stays the same.
func newBlock(numbers []int64, version string) *block {
	b := &block{next: numbers[0], left: 1, version: version}
	if len(numbers) > 1 {
		b.step = numbers[1] - numbers[0]
	}
	for b.left < len(numbers) && numbers[b.left]-numbers[b.left-1] == b.step {
		b.left++
	}
	return b
}

// take takes up to n numbers.
func (b *block) take(n int) []int64 {
	list := make([]int64, min(n, b.left))
	for i := range list {
		list[i], b.next = b.next, b.next+b.step
	}
	b.left -= len(list)
	return list
}

// nextNumbers gives what n calls of nextval would: first the rest of the session's block, then new numbers.
func (s *Numbers) nextNumbers(ctx context.Context, of router.Draw, n int) (list []int64, err error) {
	if s.session.ReadOnly() {
		return nil, errReadOnly("nextval()")
	}
	if b := s.History.blocks[of.Sequence]; b != nil && b.left > 0 {
		valid, err := s.confirmVersion(ctx, of, b.version)
		if err != nil {
			return nil, err
		}
		if valid {
			list = b.take(n)
		}
	}
	for len(list) < n {
		drawn, err := s.takeOrDraw(ctx, of, n-len(list))
		if err != nil {
			return nil, err
		}
		used := min(len(drawn.Numbers), n-len(list))
		list = append(list, drawn.Numbers[:used]...)
		if delete(s.History.blocks, of.Sequence); used < len(drawn.Numbers) {
			if s.History.blocks == nil {
				s.History.blocks = make(map[string]*block)
			}
			s.History.blocks[of.Sequence] = newBlock(drawn.Numbers[used:], drawn.Version)
		}
	}
	return list, nil
}

// confirmVersion reports whether the session may draw from a sequence, and whether the sequence still has this version.
func (s *Numbers) confirmVersion(ctx context.Context, of router.Draw, version string) (bool, error) {
	if !s.session.DrawsInTransaction() && s.session.Leased(of, version) {
		return true, nil
	}
	now, err := s.drawNumbers(ctx, of, 0)
	return err == nil && now.Version == version, err
}

// drawNumbers asks the first shard for n numbers, together with other sessions if it can. Unless n is 0, the result has at least one.
func (s *Numbers) drawNumbers(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error) {
	if !s.session.DrawsInTransaction() && n <= cluster.SharedNumbersMax {
		if drawn, err := s.session.DrawShared(ctx, of, n); drawn != nil || err != nil {
			return drawn, err
		}
	}
	return s.drawAlone(ctx, of, n)
}

// drawAlone is drawNumbers with statements for this session only. Their errors are those that PostgreSQL gives for nextval.
func (s *Numbers) drawAlone(ctx context.Context, of router.Draw, n int) (*cluster.Drawn, error) {
	name := backend.Literal(of.Sequence)
	nextval := fmt.Sprintf("SELECT pg_catalog.nextval(%s) FROM pg_catalog.generate_series(1, %d)", name, n)
	if n > 0 {
		rows, err := s.query(ctx, "nextval", of.Identity, nextval+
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
	if s.session.DrawsInTransaction() {
		discard = "" // it may know currval of temporary sequences
	}
	rows, err := s.query(ctx, "nextval", of.Identity, cluster.DrawSQL(of.Sequence, n)+discard)
	drawn := new(cluster.Drawn)
	if err == nil && len(rows) > 0 {
		drawn, err = cluster.ParseDrawn(rows[0])
	}
	if err == nil && n > 0 && len(drawn.Numbers) == 0 { // at the limit, or without USAGE
		drawn.Numbers, err = s.askFirstShard(ctx, "nextval", of.Identity, nextval+discard)
	}
	return drawn, err
}
