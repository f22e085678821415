package dispatch

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// copyBatch is how many bytes of COPY data for one shard are collected before they are sent.
const copyBatch = 12 << 10

// binarySignature is the length of the header of the binary COPY format, without an extension: 11 bytes of signature, 4
// of flags, 4 of the extension's length.
const binarySignature = 19

// Run runs COPY. Data of a sharded table comes from, or goes to, all its shards.
func (s *Copier) Run(ctx context.Context, t *router.Template, sql string) error {
	c := t.Utility.Copy
	s.Stmt.Tables = t.Tables
	s.Stmt.Args.Keys.Reset()
	if err := s.Planner.HeldTables(t); err != nil {
		return err
	}
	switch {
	case s.Parameters.Bound != session.Unbound:
		if err := s.Temporary.Reached(t, []topology.ShardID{s.Parameters.Bound}); err != nil {
			return err
		}
		return s.several.RunPlanOn(ctx, s.Parameters.Bound, t, sql)
	case c.Table != nil && c.Table.Kind == topology.Temporary && len(c.Draws) == 0:
		if t.State.TemporaryNumbers {
			s.sequences.Last = LastOfTemporary
		}
		return s.several.RunPlanOn(ctx, s.Backends.AnyShard(), t, sql)
	case c.Query.End > 0:
		return s.copyQuery(ctx, t, strings.Clone(sql))
	case !c.From && t.Traits.Single:
		return s.several.RunOn(ctx, session.FirstShard, sql, t.Traits.Write)
	case !c.From && (c.Table == nil || !c.Table.Kind.ByKey()):
		return s.several.RunOn(ctx, s.Backends.AnyShard(), sql, t.Traits.Write)
	case !c.From:
		if err := s.Planner.HeldKeys(); err != nil {
			return err
		}
		if err := s.CheckEpochs(s.Planner.EveryShard()); err != nil {
			return err
		}
		if err := s.Quota.BeginScatter(ctx, t, s.Stmt.Shards); err != nil {
			return err
		}
		parts, err := s.several.Fragments(t, slices.Clone(s.Planner.EveryShard()), sql, nil)
		if err != nil {
			return err
		}
		return s.copyOut(ctx, c, parts)
	case c.Nowhere: // no row can be stored, and any shard gives PostgreSQL's error for that
		return s.several.RunOn(ctx, s.Backends.AnyShard(), sql, t.Traits.Write)
	case c.Table.Kind.ByKey() && c.Key < 0 && !c.PlacesNull:
		return wire.Errorf(wire.CodeNotNullViolation, "COPY into \"%s\" does not give its shard key \"%s\"", c.Table.Name, c.Table.KeyColumn()).
			WithHint("Add the column to the column list and to the data.")
	case c.Table.Kind.ByKey() && !copydata.SafeEncoding(s.copyEncoding(c)):
		return wire.Errorf(wire.CodeFeatureNotSupported, "COPY in encoding %s cannot be split by key", s.copyEncoding(c)).
			WithHint("SET client_encoding = 'UTF8'.")
	}
	shards, err := s.copiedTo(c)
	if err != nil {
		return err
	}
	if err := s.CheckEpochs(shards); err != nil {
		return err
	}
	sql = string([]byte(sql)) // sql is in the client's buffer, which the data will overwrite
	in := &copyIn{s: s, sql: c.Filled(sql), split: c.Table.Kind.ByKey()}
	if !c.Computes() { // else the transaction's own backend draws: see drawValues
		if err := s.sequences.findLocked(ctx, c.Draws); err != nil {
			return err
		}
	}
	defer func() { s.sequences.locked = nil }()
	tag, err := s.several.atomically(ctx, func() (string, error) {
		tag, err := in.run(ctx, c)
		if err == nil {
			err = s.sequences.setLocked(ctx)
		}
		return tag, err
	})
	if err != nil {
		return err
	}
	s.Complete(tag)
	return nil
}

// copyEncoding is the encoding of the data of a COPY.
func (s *Copier) copyEncoding(c *router.CopyStmt) string {
	return cmp.Or(c.Encoding, s.Parameters.ClientEncoding())
}

// ProbeCopy has a shard report what is wrong with a COPY that the router does not understand: a table, column or option
// that does not exist. No data is copied.
func (s *Copier) ProbeCopy(ctx context.Context, sql string) error {
	l, err := s.Backends.Lane(ctx, s.Backends.AnyShard())
	if err != nil {
		return err
	}
	l.Query(sql+"\n; SELECT 1 / 0", session.QueryTag) // the error keeps the shard from committing COPY (DELETE … RETURNING …) TO
	if err := l.Conn.Flush(); err != nil {
		return s.Answers.Lose(l, err)
	}
	for l.Pending() && l.Expect[l.Next] != session.QueryTag {
		if err := s.Answers.Answer(l); err != nil {
			return err
		}
	}
	typ, err := l.Conn.Forward(nil, stopsCopy)
	if err != nil {
		return s.Answers.StreamError(l, err)
	}
	switch typ {
	case 'G':
		if _, err := l.Conn.Next(session.ErrorMax); err != nil {
			return s.Answers.Lose(l, err)
		}
		l.Conn.SetAppended(wire.AppendCopyFail(l.Conn.Append(), "shardproxy"))
		_ = s.Answers.Receive(l)
	case 'H':
		_ = s.Answers.Lose(l, errors.New("a COPY that must not go on was abandoned"))
	default:
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "this COPY has syntax, an option or a value that shardproxy does not know").
		WithHint("Write it without, or name its shard: /* shardproxy: key=… */ in front of it.")
}

// Copier runs COPY.
type Copier struct {
	*session.Core
	several   *Several
	sequences *Sequences
}
