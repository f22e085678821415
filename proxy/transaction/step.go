package transaction

import (
	"slices"

	"shardproxy/proxy/backend"
)

// Step is a part of a schema change that skipped shards have not run yet. They replay it when they join the transaction, or from the journal.
// The journal stores the fields with a JSON name.
type Step struct {
	SQL   []byte `json:"sql"`             // in the client's encoding; empty: the Step only has Defines
	Types []byte `json:"types,omitempty"` // of the parameters, 4 bytes each
	Bind  []byte `json:"bind,omitempty"`  // the body of Bind after the names; nil: it is a simple Query
	Rows  *int64 `json:"rows,omitempty"`  // the count that its command tag must have. Only entries of the previous release write rows, and have it

	Defines string `json:"-"` // the shape of the client's statement
}

// Run returns the Step for a simple Query.
func Run(sql string) *Step { return &Step{SQL: []byte(sql)} }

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
