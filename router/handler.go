package router

import (
	"cmp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// The proxy checks unique values and foreign keys across shards after a statement. For a routine that one shard runs, that is too late for its handlers
// and for its COMMIT. So the proxy runs such a routine itself: see scripted.

// catches says which errors the handlers around a statement may catch.
type catches uint8

const (
	catchesUnique catches = 1 << iota
	catchesForeignKey
	catchesOther
)

const (
	codeUniqueViolation     = "23505"
	codeForeignKeyViolation = "23503"
)

// caughtBy reads a condition behind WHEN: a name or an SQLSTATE.
func caughtBy(condition string) catches {
	switch condition {
	case "unique_violation", codeUniqueViolation:
		return catchesUnique
	case "foreign_key_violation", codeForeignKeyViolation:
		return catchesForeignKey
	case "others", "integrity_constraint_violation", "23000":
		return catchesUnique | catchesForeignKey | catchesOther
	}
	return catchesOther
}

// Handled is an error that a handler would catch, and that the proxy may only find after the statement.
type Handled struct {
	Code  string
	Table string // the table that is written
}

// Matches reports whether an error is h. If a row is still referred to, only the message names the table that is written.
func (h Handled) Matches(code, table, message string) bool {
	return code == h.Code && (table == h.Table || strings.Contains(message, quoteName(h.Table)))
}

// PrefersScript reports whether the proxy should run the statement's routine although a shard could. The client may lack the right to act for a definer.
func (t *Template) PrefersScript() bool {
	return t.Routing.OrScript && t.Routing.handles && !t.Routing.definer
}

// protected calls read for list i of a step. The handlers of a block protect its first list.
func (a *findings) protected(s *step, i int, read func()) {
	outer := a.catching
	if i == 0 {
		a.catching |= s.catches
	}
	read()
	a.catching = outer
}

// writeInBody notes the checks that a write in a routine or trigger leaves to the proxy. columns are the columns that an UPDATE sets.
func (a *reader) writeInBody(table *topology.Table, event topology.TriggerEvents, columns []string) {
	for i := range table.Fires {
		if t := &table.Fires[i]; event == topology.OnUpdate && t.Before {
			columns = append(slices.Clip(columns), assignedColumns(t.Source, table)...)
		}
	}
	changes, refers := a.schema.ChangesEntries(table, event, columns), a.schema.Refers(table, event, columns)
	a.settles = a.settles || changes || refers
	if a.catching == 0 {
		return
	}
	spans := func(t *topology.Table) bool {
		return slices.ContainsFunc(t.Uniques, func(u topology.Unique) bool { return t.Spans(&u) && !u.Repeats() })
	}
	if changes && event != topology.OnDelete && slices.ContainsFunc(a.schema.WithParts(table), spans) { // for ids from a default, see gives
		a.handles(codeUniqueViolation, table)
	}
	if refers || changes && event != topology.OnInsert && a.schema.HasKeys() {
		a.handles(codeForeignKeyViolation, table)
	}
	if table.Kind.Replicated() && (event != topology.OnInsert || table.Triggers || a.catching&catchesOther != 0) { // it may fail on one shard alone
		a.refuse(&Error{
			Code: codeNotSupported, Message: "an EXCEPTION handler could undo the write of reference table " + quoteName(table.Name) + " on some shards only",
			Hint: "Call the routine in a statement of its own, or leave the error to the client.",
		})
	}
}

// handles notes that a write of a table may fail with an SQLSTATE after the statement, if a handler would catch that.
func (a *reader) handles(code string, table *topology.Table) {
	if a.catching&caughtBy(code) != 0 {
		for _, part := range a.schema.WithParts(table) {
			a.t.Effects.Handled = append(a.t.Effects.Handled, Handled{code, part.Name})
		}
		a.t.Routing.handles = true
	}
}

// planCommits plans a CALL or DO that may end its transaction. One shard can only run it if the proxy has nothing to do in that transaction.
func (a *findings) planCommits() {
	t := a.t
	t.Effects.Commits, t.Effects.Reports, t.Effects.Refers, t.Effects.Opaque, t.Effects.Gives = true, false, false, false, nil
	t.Effects.Builds = false // nothing could be undone
	var needs string
	switch {
	case a.settles:
		needs = "changes unique values or foreign keys that other shards have to know of"
	case len(t.Effects.Reservations) > 0:
		needs = "draws from sequence " + t.Effects.Reservations[0].Sequence
	case t.Kind == All:
		needs = "writes reference tables"
	case len(t.Effects.PolicyValues) > 0, t.Kind == Keyed && len(t.Routing.lookups) > 0:
		needs = "depends on rows of other shards"
	default:
		return
	}
	a.reject(&Error{
		Code: codeNotSupported, Message: "one shard cannot run a routine that commits and " + needs,
		Hint: "Call it without a comment that names a shard, or leave COMMIT to the client.",
	})
}

// mayCommit reports whether a routine whose steps are not known may end its transaction, by the words in its text and in that of the routines that it names.
func (a *catalog) mayCommit(r *routine, env *Env) (found bool) {
	if !r.procedure {
		return false
	}
	newReach(a.schema, env, func(c *lexed) {
		found = found || slices.ContainsFunc(c.tokens, func(t token) bool { return t.isName() && endingWords[t.text] })
	}).plpgsql(r.body)
	return found
}

// checkCommitters returns an error unless the proxy can run each procedure that may commit within a CALL or DO. Later, the caller may have committed a part.
// seen has the routines that were looked at.
func (a *callFinder) checkCommitters(n *pg.Node, seen map[string]bool) (err error) {
	call := n.GetCallStmt().GetFunccall()
	list := a.routinesOf(call)
	if n.GetDoStmt() != nil {
		list = append(list, readBlock(n.GetDoStmt()))
	}
	for _, r := range list {
		if err != nil || seen[r.text] || !a.mayCommit(r, a.env) {
			continue
		}
		if seen[r.text] = true; call != nil {
			_, err = a.read(call)
		}
		a.queries(r, func(n *pg.Node) { err = cmp.Or(err, a.checkCommitters(n, seen)) })
	}
	return err
}

var endingWords = wordSet("commit rollback spi_commit spi_rollback")
