package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/router/txtime"
	"shardproxy/topology"
	"shardproxy/wire"
)

// clock gives a transaction one time on all shards. The first shard on which the transaction reads the time is the source. The proxy asks the source
// when a second shard needs the time, and then writes the value into the texts of statements. So a transaction that reads the time on one shard pays nothing.
type clock struct {
	source topology.ShardID
	read   bool   // the source is chosen
	value  string // "" until the source is asked

	ownTime map[topology.TableName]bool // tables that another shard than the source has written by its own time: see router.TimeUse.Stored
	stamped map[router.TableColumn]bool // columns in which such a shard may have stored the value
}

// statementTime says which time the shards of the current statement use.
type statementTime struct {
	filler *router.TimeFiller // nil: each shard uses its own
	own    bool               // so do the nested statements
	value  string             // statement_timestamp(), if the statement reads that on several shards
}

// timeOn must be called before a statement is sent to its only shard.
func (s *backends) timeOn(ctx context.Context, t *router.Template, shard topology.ShardID) error {
	if t == nil || t.Effects.Time == nil {
		return nil
	}
	return s.shareTime(ctx, t.Effects.Time, shard, false)
}

// claimTime is shareTime for a statement that has not claimed its shards yet.
func (s *planner) claimTime(ctx context.Context, use *router.TimeUse, shards []topology.ShardID) error {
	if err := s.claim(ctx, shards[0]); err != nil {
		return err
	}
	return s.backends.shareTime(ctx, use, shards[0], len(shards) > 1)
}

// atOneTime puts shareTime before the steps of a plan.
func (s *statement) atOneTime(ctx context.Context, needs execute.Needs, steps func() (string, error)) func() (string, error) {
	use := s.Template.Effects.Time
	if use == nil {
		return steps
	}
	return func() (string, error) {
		shard, several := s.backends.anyShard(), len(needs.Shards) != 1 || s.Plan != router.Run{}
		if len(needs.Shards) > 0 && !slices.Contains(needs.Shards, shard) {
			shard = needs.Shards[0]
		}
		if err := s.backends.shareTime(ctx, use, shard, several); err != nil {
			return "", err
		}
		return steps()
	}
}

// shareTime decides which time a statement uses. The statement runs on shard, and with several also on others. use may be nil.
func (s *backends) shareTime(ctx context.Context, use *router.TimeUse, shard topology.ShardID, several bool) error {
	if use == nil || s.stmt.time.own || s.tx.Failed || !several && !use.Transaction {
		return nil
	}
	c := &s.clock
	if c.value == "" && s.timeSource() == nil {
		c.source, c.read = shard, true
	}
	if source := s.timeSource(); !several && shard == c.source && (c.value == "" || source != nil && source.givesTime) {
		return nil
	}
	if use.Stored || slices.ContainsFunc(use.Tables, func(name topology.TableName) bool { return c.ownTime[name] }) {
		s.stmt.time, c.ownTime = statementTime{own: true}, withKeys(c.ownTime, use.Written)
		return c.checkComparisons(use)
	}
	if ofStatement := several && use.Statement && s.stmt.time.value == ""; ofStatement || c.value == "" {
		if err := s.askTime(ctx, ofStatement); err != nil {
			return err
		}
	}
	times := txtime.Times{Transaction: c.value, Statement: s.stmt.time.value}
	s.stmt.time.filler, c.stamped = router.NewTimeFiller(s.stmt.snap.Schema, s.parameters.env, times), withKeys(c.stamped, use.Stamped)
	return nil
}

// timeSource returns the lane of the source, if a block or a pipeline keeps a transaction open there.
func (s *backends) timeSource() *lane {
	for _, l := range s.lanes {
		if s.clock.read && l.shard == s.clock.source && (l.begun || !l.synced) {
			return l
		}
	}
	return nil
}

// askTime asks the source for the time of the transaction, and with ofStatement for that of the statement too.
func (s *backends) askTime(ctx context.Context, ofStatement bool) (err error) {
	l := s.timeSource()
	if l == nil {
		if l, err = s.lane(ctx, s.clock.source); err != nil {
			return err
		}
	}
	if err := s.answers.receiveOthers(l); err != nil {
		return err
	}
	s.stmt.time.filler = nil
	rows, err := s.answers.run(l, txtime.Query)
	if err != nil {
		return err
	}
	times := rows[len(rows)-1]
	if s.clock.value == "" {
		s.clock.value, l.givesTime = times[0], l.begun
	}
	if ofStatement {
		s.stmt.time.value = times[1]
	}
	return nil
}

// checkComparisons refuses stored code that would take a time of this transaction for an older or later one.
func (c *clock) checkComparisons(use *router.TimeUse) error {
	for _, column := range use.Compared {
		if c.stamped[column] {
			return wire.Errorf(wire.CodeFeatureNotSupported, `a function, trigger or view compares column "%s" of table "%s" with the time of its shard, `+
				"but the transaction has stored the time of another shard there", column.Column, column.Table.Name).
				WithHint("Write the comparison with now() into the statement, or run this statement in a transaction of its own.")
		}
	}
	return nil
}

func withKeys[K comparable](set map[K]bool, keys []K) map[K]bool {
	if set == nil && len(keys) > 0 {
		set = make(map[K]bool)
	}
	for _, key := range keys {
		set[key] = true
	}
	return set
}

// laneTime is the part of a lane that writes the time into statements.
type laneTime struct {
	session *conversation // nil once the lane is dropped
	text    *filledText   // the last text that has got the time
	answer  uint32        // lane.answers while the backend answers that text
}

// withTime returns the text that the lane's backend gets for sql. The answer to the text must be the next one that the lane awaits.
func (l *lane) withTime(sql string) (text string, changed bool) {
	if !l.needsTime(sql) {
		return sql, false
	}
	text, inserted := l.time.session.stmt.time.filler.Fill(sql)
	l.time.text, l.time.answer = &filledText{sql: strings.Clone(sql), inserted: inserted}, l.answers+uint32(len(l.expect)-l.next)
	return text, true
}

// needsTime reports whether withTime changes a text.
func (l *lane) needsTime(sql string) bool {
	if l.time.session == nil || l.time.session.stmt.time.filler == nil || l.begun && l.givesTime && l.time.session.stmt.time.value == "" {
		return false
	}
	_, inserted := l.time.session.stmt.time.filler.Fill(sql)
	return len(inserted) > 0
}

// restoreTime gives an error its position in the text without the time, and reports whether the error may have changed.
func (l *lane) restoreTime(e *wire.Error) bool {
	if l.time.text == nil || l.time.answer != l.answers {
		return false
	}
	l.time.text.restore(e)
	return true
}
