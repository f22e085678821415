package branch

import (
	"context"
	"slices"

	"shardproxy/router"
	"shardproxy/router/txtime"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Clock gives a transaction one time on all shards. The first shard on which the transaction reads the time is the source. The proxy asks the source
// when a second shard needs the time, and then writes the value into the texts of statements. So a transaction that reads the time on one shard pays nothing.
type Clock struct {
	*parts
	ofTransaction transactionTime
	ofStatement   statementTime
}

// transactionTime is the time of one transaction.
type transactionTime struct {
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

// ShareWith must be called before a statement is sent to its only shard.
func (s *Clock) ShareWith(ctx context.Context, t *router.Template, shard topology.ShardID) error {
	if t == nil || t.Effects.Time == nil {
		return nil
	}
	return s.Share(ctx, t.Effects.Time, shard, false)
}

// ClaimAndShare is Share for a statement that has not claimed its shards yet.
func (s *Clock) ClaimAndShare(ctx context.Context, use *router.TimeUse, shards []topology.ShardID) error {
	if err := s.set.Claim(ctx, shards[0]); err != nil {
		return err
	}
	return s.Share(ctx, use, shards[0], len(shards) > 1)
}

// Share decides which time a statement uses. The statement runs on shard, and with several also on others. use may be nil.
func (s *Clock) Share(ctx context.Context, use *router.TimeUse, shard topology.ShardID, several bool) error {
	if use == nil || s.ofStatement.own || s.tx.Failed || !several && !use.Transaction {
		return nil
	}
	c := &s.ofTransaction
	if c.value == "" && s.Source() == nil {
		c.source, c.read = shard, true
	}
	if source := s.Source(); !several && shard == c.source && (c.value == "" || source != nil && source.givesTime) {
		return nil
	}
	if use.Stored || slices.ContainsFunc(use.Tables, func(name topology.TableName) bool { return c.ownTime[name] }) {
		s.ofStatement, c.ownTime = statementTime{own: true}, withKeys(c.ownTime, use.Written)
		return c.checkComparisons(use)
	}
	if ofStatement := several && use.Statement && s.ofStatement.value == ""; ofStatement || c.value == "" {
		if err := s.askTime(ctx, ofStatement); err != nil {
			return err
		}
	}
	times := txtime.Times{Transaction: c.value, Statement: s.ofStatement.value}
	s.ofStatement.filler, c.stamped = router.NewTimeFiller(s.stmt.Snap.Schema, s.params.Env, times), withKeys(c.stamped, use.Stamped)
	return nil
}

// Source returns the branch of the source, if a block or a pipeline keeps a transaction open there.
func (s *Clock) Source() *Branch {
	for _, b := range s.set.All {
		if s.ofTransaction.read && b.Shard == s.ofTransaction.source && (b.Begun || !b.Synced) {
			return b
		}
	}
	return nil
}

// askTime asks the source for the time of the transaction, and with ofStatement for that of the statement too.
func (s *Clock) askTime(ctx context.Context, ofStatement bool) (err error) {
	b := s.Source()
	if b == nil {
		if b, err = s.set.Use(ctx, s.ofTransaction.source); err != nil {
			return err
		}
	}
	if err := s.set.ReceiveOthers(b); err != nil {
		return err
	}
	s.ofStatement.filler = nil
	rows, err := b.Run(txtime.Query)
	if err != nil {
		return err
	}
	times := rows[len(rows)-1]
	if s.ofTransaction.value == "" {
		s.ofTransaction.value, b.givesTime = times[0], b.Begun
	}
	if ofStatement {
		s.ofStatement.value = times[1]
	}
	return nil
}

// checkComparisons refuses stored code that would take a time of this transaction for an older or later one.
func (c *transactionTime) checkComparisons(use *router.TimeUse) error {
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

// ForgetStatement comes before each attempt of a statement.
func (s *Clock) ForgetStatement() { s.ofStatement = statementTime{} }
