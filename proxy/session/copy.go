package session

import (
	"cmp"
	"context"
	"errors"
	"slices"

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

// run runs COPY of a table. Data of a sharded table comes from, or goes to, all its shards.
func (s *copier) run(ctx context.Context, t *router.Template, sql string) error {
	c := t.Utility.Copy
	s.stmt.tables = t.Tables
	s.stmt.args.Keys.Reset()
	if err := s.planner.heldTables(t); err != nil {
		return err
	}
	switch {
	case s.parameters.bound != unbound:
		if err := s.temporary.reached(t, []topology.ShardID{s.parameters.bound}); err != nil {
			return err
		}
		if err := s.parameters.heldBound(t); err != nil {
			return err
		}
		return s.several.runPlanOn(ctx, s.parameters.bound, t, sql)
	case c.Table != nil && c.Table.Kind == topology.Temporary && len(c.Draws) == 0:
		s.numbers.Follow(t)
		return s.several.runPlanOn(ctx, s.backends.anyShard(), t, sql)
	case !c.From && t.Traits.Single:
		return s.several.runOn(ctx, firstShard, sql, t.Traits.Write)
	case !c.From && (c.Table == nil || !c.Table.Kind.ByKey()):
		return s.several.runOn(ctx, s.backends.anyShard(), sql, t.Traits.Write)
	case !c.From:
		if err := s.planner.heldKeys(); err != nil {
			return err
		}
		if err := s.checkEpochs(s.planner.everyShard()); err != nil {
			return err
		}
		if err := s.quota.beginScatter(ctx, t, s.stmt.shards); err != nil {
			return err
		}
		parts, err := s.several.fragments(t, slices.Clone(s.planner.everyShard()), sql, nil)
		if err != nil {
			return err
		}
		return s.copyOut(ctx, c, parts)
	case c.Nowhere: // no row can be stored, and any shard gives PostgreSQL's error for that
		return s.several.runOn(ctx, s.backends.anyShard(), sql, t.Traits.Write)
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
	if err := s.checkEpochs(shards); err != nil {
		return err
	}
	sql = string([]byte(sql)) // sql is in the client's buffer, which the data will overwrite
	in := &copyIn{s: s, stmt: c, sql: c.Filled(sql), split: c.Table.Kind.ByKey()}
	if !c.Computes() { // else the transaction's own backend draws: see copyIn.Draw
		if err := s.numbers.FindLocked(ctx, c.Draws); err != nil {
			return err
		}
	}
	defer s.numbers.ForgetLocked()
	tag, err := s.several.atomically(ctx, nil, func() (string, error) {
		tag, err := in.run(ctx, t, shards)
		if err == nil {
			defer s.stmt.rights.deny(errLockedRights)()
			err = s.numbers.SetLocked(ctx)
		}
		return tag, err
	})
	if err != nil {
		return err
	}
	s.sendTag(tag)
	return nil
}

// copyEncoding is the encoding of the data of a COPY.
func (s *copier) copyEncoding(c *router.CopyStmt) string {
	return cmp.Or(c.Encoding, s.parameters.clientEncoding())
}

// probeCopy has a shard report what is wrong with a COPY that the router does not understand: a table, column or option
// that does not exist. No data is copied.
func (s *copier) probeCopy(ctx context.Context, sql string) error {
	l, err := s.backends.lane(ctx, s.backends.anyShard())
	if err != nil {
		return err
	}
	l.query(sql+"\n; SELECT 1 / 0", queryTag) // the error keeps the shard from committing COPY (DELETE … RETURNING …) TO
	if err := s.answers.reachCopy(l); err != nil {
		return err
	}
	typ, err := l.conn.Forward(nil, stopsCopy)
	if err != nil {
		return s.answers.streamError(l, err)
	}
	switch typ {
	case 'G':
		if _, err := l.conn.Next(errorMax); err != nil {
			return s.answers.lose(l, err)
		}
		l.conn.SetAppended(wire.AppendCopyFail(l.conn.Append(), "shardproxy"))
		_ = s.answers.receive(l)
	case 'H':
		_ = s.answers.lose(l, errors.New("a COPY that must not go on was abandoned"))
	default:
		if err := s.answers.receive(l); err != nil {
			return err
		}
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "this COPY has syntax, an option or a value that shardproxy does not know").
		WithHint("Write it without, or name its shard: /* shardproxy: key=… */ in front of it.")
}

// copier runs COPY.
type copier struct {
	*core
	several   *several
	sequences *sequences
}

// reachCopy sends the COPY that a lane has got last, and reads the answers before that to the COPY.
func (s *answers) reachCopy(l *lane) error {
	if err := s.push(l); err != nil {
		return err
	}
	for l.pending() && l.expect[l.next] != queryTag && l.expect[l.next] != executeTag {
		if err := s.answer(l); err != nil {
			return err
		}
	}
	return nil
}

var errLockedRights = wire.Errorf(wire.CodeFeatureNotSupported,
	"COPY takes numbers from a sequence that its transaction has locked, and the role may not set that sequence").
	WithHint("Commit before the COPY, or grant UPDATE on the sequence.")
