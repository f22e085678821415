package fanout

import (
	"context"
	"slices"

	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
)

// ErrorsFirst runs a write for execute.ErrorsFirst. head is the RowDescription for the client, nil if it needs none or gets that of the first shard.
func (s *Sender) ErrorsFirst(ctx context.Context, fragments []execute.Fragment, write bool, head []byte) (string, error) {
	branches := make([]*branch.Branch, 0, len(fragments))
	total := 0
	for i, f := range fragments {
		b, err := s.dispatch(ctx, f, write, i == 0 && !s.stmt.Extended, true)
		if err != nil {
			return "", s.Abandon(branches, err)
		}
		branches, total = append(branches, b), total+len(f.Rows)
	}
	owner := make([]*branch.Branch, total)
	for i, f := range fragments {
		for _, row := range f.Rows {
			owner[row] = branches[i]
		}
	}
	if err := s.openAnswer(branches, head); err != nil {
		return "", err
	}
	for _, b := range owner {
		if err := b.PassRow(); err != nil {
			return "", s.Abandon(branches, err)
		}
	}
	return s.Gather(branches)
}

// openAnswer waits until each branch has its first row, or has ended. Then the client gets head.
func (s *Sender) openAnswer(branches []*branch.Branch, head []byte) error {
	for _, b := range slices.Backward(branches) { // the first shard last, as its RowDescription may go to the client: errors of the others come before it
		if _, err := b.NextRow(); err != nil {
			return s.Abandon(branches, err)
		}
	}
	s.out.Write(head)
	return nil
}
