package router

import (
	"fmt"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// findings holds the reasons against running the statement in one way or another. Of each sort of reason the first counts that the text gives.
type findings struct {
	*statementText
	t    *Template
	uses int // references to tables so far

	copiesRead []*topology.Table // the reference tables that it reads, apart from the rows that it writes

	refusal      *Error // the first one
	drawRefusal  *Error // the refusal that goes away when the numbers of numbering.drawing are in the text
	single       string // why several shards at once would not be exact, whatever the tables
	shuffled     string // why the rows that RETURNING gives would not be exact over several shards
	undivided    bool   // a trigger needs all rows that the statement writes at once
	diverges     string // why the statement may do something else on each shard
	unordered    string // the same, because of the order of rows: see takesOrder
	firstBy      string // the part of the statement that needs the first shard
	singleBy     string // the first single table, or function of such tables
	primaryOnly  string // why a replica cannot answer it
	ungathered   string // why the rows below a view cannot be collected with the client's rights
	unknownTable string
	parseOnly    bool // the server is certain to report an error: let it
	cacheable    bool
	writesView   bool // the target of a write is a view, whose rows have no ctid
	valuesInBody bool // a routine in it needs Effects.PolicyValues
	timeInBody   bool // a routine in it has a text such as 'now'
	ownSettings  bool // a routine in it has a SET clause
	ends         bool // a procedure in it may commit
	bodies       int  // in how many bodies of functions the node stands that is read

	catching  catches  // the errors that the handlers around the current node catch
	settles   bool     // a routine or trigger in it leaves entries, keys or deferred statements to the proxy
	accesses  []access // of its triggers and functions, in their order
	attribute string   // a function of users that it calls as a field
}

// refuse notes why the statement cannot be run exactly. A session that is bound to one shard
// asked for that shard's answer, so nothing is refused there.
func (a *findings) refuse(e *Error) {
	if !a.env.Bound {
		a.reject(e)
	}
}

// reject notes why the statement cannot be run at all.
func (a *findings) reject(e *Error) {
	if a.refusal == nil {
		a.refusal = e
	}
	a.t.Kind, a.t.Refusal.Reason = Reject, a.refusal
}

// refuseDraw refuses something that is allowed once the numbers stand in the text.
func (a *findings) refuseDraw(e *Error) {
	if a.refusal == nil {
		a.drawRefusal = e
	}
	a.refuse(e)
}

// alone notes why the statement must not run on several shards at once, even where each could do its part.
func (a *findings) alone(why string) {
	if a.single == "" {
		a.single = why
	}
}

// oneShard refuses several shards for a statement that could otherwise run on several at once. why is the reason for the client.
func (a *findings) oneShard(why string) {
	t := a.t
	if t.Kind == Insert {
		t.Kind = Keyed
		for i := range t.Routing.rows {
			t.Routing.addKeys(t.Routing.rows[i : i+1])
		}
		t.Routing.rows = nil
	}
	if t.Kind == Keyed {
		t.Routing.Combine = false
		t.Refusal.Reason = &Error{Code: codeNotSupported, Message: why, Hint: "Add a condition that leaves one shard key."}
	}
}

// reserve notes that a function draws from a sequence, and gives the number of the sequence in Effects.Reservations.
func (a *findings) reserve(d Draw) int {
	a.t.Traits.Write = true
	i := slices.IndexFunc(a.t.Effects.Reservations, func(l *Reservation) bool { return l.Sequence == d.Sequence })
	if i < 0 {
		i = len(a.t.Effects.Reservations)
		a.t.Effects.Reservations = append(a.t.Effects.Reservations, &Reservation{Draw: d})
	}
	l := a.t.Effects.Reservations[i]
	if l.calls++; l.Key && l.calls > 1 {
		a.refuse(severalKeys(l))
	}
	return i
}

// diverge notes why two shards with the same rows may come to different results.
func (a *findings) diverge(why string) {
	if a.diverges == "" {
		a.diverges = why
	}
}

// first notes a function that must run on the first shard: sessions meet there.
func (a *findings) first(name string) {
	a.t.Traits.First, a.t.Traits.Write = true, true
	a.t.Effects.Notifies = a.t.Effects.Notifies || name == "NOTIFY" || name == "pg_notify"
	a.firstBy = "function " + name
	a.diverge("function " + name + " runs on the first shard only")
}

// primary notes why only the primary may answer. The first reason counts.
func (a *findings) primary(why string) {
	if a.primaryOnly == "" {
		a.primaryOnly = why
	}
}

// count counts a reference to a table, and refuses the statement where there are too many: that bounds the work and memory for one statement.
// False tells the caller to stop.
func (a *findings) count() bool {
	if a.uses++; a.uses > maxReferences {
		a.reject(&Error{Code: codeTooComplex, Message: fmt.Sprintf("statement is too complex: more than %d references to tables", maxReferences)})
	}
	return a.uses <= maxReferences
}

// mention adds a table to Template.Tables.
func (a *findings) mention(table *topology.Table) {
	for _, t := range a.t.Tables {
		if t == table {
			return
		}
	}
	a.t.Tables = append(a.t.Tables, table)
}

// noteWritten adds a table to Template.Written.
func (a *findings) noteWritten(table *topology.Table) {
	if table.Placed() && !slices.Contains(a.t.Written, table) {
		a.t.Written = append(a.t.Written, table)
	}
}

// unknown notes a relation that the schema does not hold.
func (a *findings) unknown(v *pg.RangeVar) {
	name := v.Relname
	if v.Schemaname != "" {
		name = v.Schemaname + "." + name
	}
	if !slices.Contains(a.t.Refusal.Unknown, name) {
		a.t.Refusal.Unknown = append(a.t.Refusal.Unknown, name)
	}
	if a.unknownTable == "" {
		a.unknownTable = name
	}
}

// unknownColumn notes a column that the statement itself writes, and that the schema does not hold. It may be the shard key, which has just got that name.
func (a *findings) unknownColumn(table *topology.Table, name string) {
	if a.bodies == 0 {
		a.t.Refusal.Unknown = append(a.t.Refusal.Unknown, table.Name+"."+name)
	}
}

// elsewhere refuses a sequence or foreign table, as each shard has another one.
func (a *findings) elsewhere(table *topology.Table) {
	a.mention(table)
	a.refuse(&Error{
		Code: codeNotSupported, Message: "relation " + quoteName(table.Name) + " is a sequence or foreign table, which is another one on each shard",
		Hint: hintComment,
	})
}

// unbound refuses the statement unless the session is bound to one shard.
func (a *findings) unbound(why string) {
	t := a.t
	t.Kind, t.State.Pin, t.Traits.Write, t.Routing.Combine, t.Refusal.Unbound = Any, true, true, false, why
	t.Routing.keys, t.Routing.rows = nil, nil
	a.refusal = nil
}

// usesTemporary notes that the statement uses a temporary object, which only one backend has.
func (a *findings) usesTemporary(name string) {
	a.t.Traits.Temporary = true
	a.primary(quoteName(name) + " is temporary")
	a.alone("temporary " + quoteName(name) + " is on one shard")
}

// later refuses set_config inside a statement whose calls the session cannot follow.
func (a *findings) later(what string) {
	if a.t.State.CallsSetConfig() {
		a.reject(&Error{Code: codeNotSupported, Message: "set_config in " + what + " is not supported", Hint: "Call it in a statement of its own."})
	}
}

// lacksPlan notes that the statement has no plan for several shards. A text with other literals may have one, which matters unless one key leads to one shard.
func (a *findings) lacksPlan() {
	a.cacheable = a.cacheable && (len(a.lits) == 0 || a.refusal == nil && a.t.Kind == Keyed && a.t.Routing.oneKey())
}
