package join

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/timelimit"
	"shardproxy/topology"
)

// shardsAtATime is how many shards are asked at the same time.
const shardsAtATime = 8

// fromSequences is for a query of the sequences of users.
const fromSequences = ` FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname <> 'shardproxy' AND c.relpersistence <> 't'`

// sequence is a sequence of the schema, with the farthest position that it has on any shard.
type sequence struct {
	name   string // quoted
	up     bool
	known  bool
	last   int64
	called bool // whether last was given already
}

// pass moves the position forward if that of another shard is farther.
func (s *sequence) pass(last int64, called bool) {
	switch {
	case !s.known || last != s.last && (last > s.last) == s.up:
		s.known, s.last, s.called = true, last, called
	case last == s.last:
		s.called = s.called || called
	}
}

// setSequences sets the sequences of the new shard behind the position that they have on other shards.
// Rows will move here, and they keep the ids that they have.
// Only sessions that are bound to a shard draw elsewhere than on the first one. So few shards are asked, and only the first must answer.
func (a *addition) setSequences(ctx context.Context) error {
	rows, err := a.old.query(ctx,
		`SELECT quote_ident(n.nspname) || '.' || quote_ident(c.relname), s.seqincrement > 0`+fromSequences+" AND NOT "+a.ofUnsharedSQL())
	if err != nil || len(rows) == 0 {
		return err
	}
	list, parts := make([]sequence, len(rows)), make([]string, len(rows))
	for i, row := range rows {
		list[i] = sequence{name: row[0], up: row[1] == "t"}
		parts[i] = fmt.Sprintf("SELECT %d, last_value, is_called FROM %s", i, row[0])
	}
	asked := a.others[:min(len(a.others), watchedMax)]
	positions := make([][][]string, len(asked))
	g, limited := errgroup.WithContext(ctx)
	g.SetLimit(shardsAtATime)
	for i, shard := range asked {
		g.Go(func() error {
			limited, cancel := context.WithTimeout(limited, timelimit.Of(connTime))
			defer cancel()
			s, err := a.open(limited, shard.Name, shard.Nodes[0])
			if err != nil && i > 0 {
				a.Log.Warn("the sequences of a shard cannot be read", "shard", shard.Name, "error", err)
				return nil
			}
			if err != nil {
				return fmt.Errorf("shard %s: %w", shard.Name, err)
			}
			defer s.close()
			if positions[i], err = s.query(limited, strings.Join(parts, " UNION ALL ")); err != nil {
				return fmt.Errorf("shard %s: %w", shard.Name, err)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, row := range slices.Concat(positions...) {
		i, err := strconv.Atoi(row[0])
		if err != nil {
			return err
		}
		last, err := strconv.ParseInt(row[1], 10, 64)
		if err != nil {
			return err
		}
		list[i].pass(last, row[2] == "t")
	}
	for i := range list {
		s := &list[i]
		if _, err := a.new.query(ctx, fmt.Sprintf("SELECT setval(%s, %d, %t)", topology.Literal(s.name), s.last, s.called)); err != nil {
			return fmt.Errorf("sequence %s: %w", s.name, err)
		}
	}
	return nil
}

// refreshViews refreshes, on the new shard, the materialized views that have been filled on the other shard.
func (a *addition) refreshViews(ctx context.Context) error {
	const views = `SELECT quote_ident(n.nspname) || '.' || quote_ident(c.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relkind = 'm' AND c.relispopulated ORDER BY c.oid`
	names, err := a.old.column(ctx, views)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := a.new.query(ctx, "REFRESH MATERIALIZED VIEW "+name); err != nil {
			return fmt.Errorf("materialized view %s: %w", name, err)
		}
	}
	return nil
}
