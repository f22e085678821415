package transaction

import (
	"cmp"
	"errors"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Step is a statement for all shards that only some of them have run so far. The others replay it when they join the transaction, or when it commits.
// The journal stores the fields with a JSON name.
type Step struct {
	SQL   []byte `json:"sql"`             // in the client's encoding; empty: the Step only has the flags below
	Types []byte `json:"types,omitempty"` // of the parameters, 4 bytes each
	Bind  []byte `json:"bind,omitempty"`  // the body of Bind after the names; nil: it is a simple Query
	Rows  *int64 `json:"rows,omitempty"`  // the count that its command tag must have; nil: any

	Data    []byte               `json:"-"` // not nil: it is COPY … FROM STDIN
	Instead map[string]*Step     `json:"-"` // for some shards, by name
	Counts  bool                 `json:"-"` // the caller wants the count of its command tag
	Atomic  bool                 `json:"-"` // a shard's own rows may make it fail, or old statements do not survive it
	Defines string               `json:"-"` // the shape of the client's statement, if that changes the schema
	Writes  []topology.TableName `json:"-"` // the tables whose rows it writes
}

// Run returns the Step for a simple Query.
func Run(sql string) *Step { return &Step{SQL: []byte(sql)} }

// Require returns the Step that fails on a shard where a condition does not hold.
func Require(condition string) *Step {
	return &Step{SQL: []byte("SELECT WHERE NOT (" + condition + ")"), Rows: new(int64), Atomic: true}
}

// ErrDiffers says that a shard's rows are not as they were when the Step was made.
var ErrDiffers error = wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: rows have changed on a shard that the transaction had not locked yet").
	WithHint("Run the transaction again. It works on the shards in waves.")

// On returns the Step as a shard runs it.
func (s *Step) On(shard string) *Step { return cmp.Or(s.Instead[shard], s) }

// Check judges a shard's answer to the Step.
func (s *Step) Check(tag string, err error) error {
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Constraint == globalindex.ConstraintUnreported {
		return ErrDiffers
	}
	if err != nil || s.Rows == nil {
		return err
	}
	if _, rows, _ := wire.SplitTag(tag); rows != *s.Rows {
		return ErrDiffers
	}
	return nil
}

// Replays reports whether the block has a Step.
func (b *Block) Replays() bool { return b.Has(func(e Logged) bool { return e.Step != nil }) }

// Steps is Prelude for a block that Replays, for a backend with these settings. Without control it leaves out BEGIN, modes, snapshots and savepoints.
func (b *Block) Steps(shard string, settings *backend.Settings, control bool) (steps []*Step) {
	for i, e := range b.log {
		switch {
		case e.Step != nil && (len(e.Step.SQL) == 0 || e.Settings.Equal(settings)):
			steps = append(steps, e.Step)
		case e.Step != nil:
			local := b.localBefore(i)
			steps = append(steps, Run(settings.Difference(e.Settings)+local), e.Step, Run(e.Settings.Difference(settings)+local))
		case !control && (i == 0 || e.Mode || e.isSavepoint() || e.Snapshots != nil):
		case e.Snapshots != nil:
			steps = append(steps, Run(ImportSQL(e.Snapshots[shard])))
		default:
			steps = append(steps, Run(e.SQL))
		}
	}
	return steps
}

// localBefore returns the statements SET LOCAL before an index of the log. A change of the session's settings would override them.
func (b *Block) localBefore(index int) (sql string) {
	for _, e := range b.log[:index] {
		if !e.Mode && !slices.Contains([]string{"", "constraints"}, e.Sets.Name) {
			sql += e.SQL + "\n;"
		}
	}
	return sql
}
