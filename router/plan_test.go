package router

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"shardproxy/router/ddl"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

var update = flag.Bool("update", false, "rewrite testdata/plans.txt with what the router says")

// TestPlans reads testdata/plans.txt: blocks of one statement, a line "----", and its plan. Lines
// that begin with # before a statement are comments and directives:
//
//	# params: 5, {1,2}, NULL   text parameters of the extended protocol
//	# path: app, public        the search path, instead of public
//	# bound                    the session is bound to one shard
//	# temporary                it has the temporary objects of testTemporaries
func TestPlans(t *testing.T) {
	const file = "testdata/plans.txt"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	snap := testSnapshot(t)
	r, err := New(DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	var out bytes.Buffer
	for i, block := range strings.Split(strings.TrimSpace(string(text)), "\n\n") {
		input, want, found := strings.Cut(block, "\n----\n")
		if !found {
			if !strings.HasPrefix(block, "#") && !*update {
				t.Errorf("block has no plan: %s", block)
			}
			input = strings.TrimSuffix(block, "\n----")
		}
		if i > 0 {
			out.WriteString("\n")
		}
		out.WriteString(input + "\n")
		got := plan(t, r, snap, input)
		if got == "" {
			continue
		}
		out.WriteString("----\n" + got + "\n")
		if !*update && got != want {
			t.Errorf("%s\n got: %s\nwant: %s", input, got, want)
		}
	}
	if *update {
		if err := os.WriteFile(file, out.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// plan is the plan of a block as text, "" for a block of comments.
func plan(t *testing.T, r *Router, snap *topology.Snapshot, input string) string {
	t.Helper()
	env := &Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}
	var params testParams
	var directives string
	for strings.HasPrefix(input, "#") {
		line, rest, _ := strings.Cut(input, "\n")
		input, directives = rest, directives+line+"\n"
		name, value, _ := strings.Cut(strings.TrimSpace(line[1:]), ":")
		switch name {
		case "params":
			params = strings.Split(value, ";")
		case "path":
			env.ID, env.SearchPath = 2, strings.Split(strings.ReplaceAll(value, " ", ""), ",")
		case "bound":
			env.ID, env.Bound = 3, true
		case "temporary":
			env.ID, env.Temporaries = 4, testTemporaries()
		}
	}
	if input == "" {
		return ""
	}
	var sc Scratch
	tpl, err := r.Template(snap, env, input, &sc)
	if err != nil {
		return "error " + err.Error()
	}
	again, err := r.Template(snap, env, input, &sc) // from the cache, if it is held there
	if err != nil || again.Kind != tpl.Kind {
		t.Errorf("%s: planned again: %v %v", input, again, err)
	}
	args := &Args{SQL: input, Literals: sc.Literals}
	if params != nil {
		args.Params = params
	}
	if tpl.Kind == Explain {
		inner := plan(t, r, snap, directives+tpl.Utility.Explain.Text)
		return describe(snap, tpl, args) + "\ninner: " + strings.ReplaceAll(inner, "\n", " | ")
	}
	return describe(snap, tpl, args)
}

// testTemporaries are a table, one that hides a table of the shards, a view of sharded rows, and a sequence.
func testTemporaries() *topology.Temporaries {
	found := &topology.Temporaries{Objects: map[string]*topology.Table{}}
	add := func(name string, kind topology.TableKind, columns ...topology.Column) *topology.Table {
		t := &topology.Table{TableName: topology.TableName{Schema: topology.TemporarySchema, Name: name}, Kind: kind, Key: -1, Columns: columns}
		found.Objects[name] = t
		return t
	}
	add("stage", topology.Temporary, topology.Column{Name: "id", Type: shardkey.OIDInt8}, topology.Column{Name: "email", Type: shardkey.OIDText})
	add("countries", topology.Temporary, topology.Column{Name: "code", Type: shardkey.OIDText})
	five := add("five", topology.View, topology.Column{Name: "id", Type: shardkey.OIDInt8})
	five.Definition = "SELECT users.id FROM public.users WHERE (users.name = 'five'::text);"
	add("numbers", topology.Other).Sequence = true
	return found
}

// testParams are text parameters of no declared type.
type testParams []string

func (p testParams) Param(i int) (value []byte, binary, null, ok bool) {
	if i >= len(p) {
		return nil, false, false, false
	}
	v := strings.TrimSpace(p[i])
	return []byte(v), false, v == "NULL", true
}

func (p testParams) ParamType(int) uint32 { return 0 }

func describe(snap *topology.Snapshot, t *Template, args *Args) string {
	words, change := []string{t.Kind.String()}, cmp.Or(t.DDL, new(ddl.Change))
	var routeErr *Error
	if t.Kind == Keyed || t.Kind == Insert {
		var shards []topology.ShardID
		if shards, routeErr = t.Route(snap, args, nil); routeErr == nil {
			words = append(words, fmt.Sprint(shards))
		}
	}
	for _, f := range []struct {
		on   bool
		name string
	}{
		{t.Traits.Write, "write"},
		{t.Traits.Returns, "returns"},
		{t.Traits.Schema, "schema"},
		{t.Traits.Temporary, "temporary"},
		{t.State.AltersTemporary, "alters"},
		{t.State.DropsAtCommit, "passing"},
		{t.Traits.First, "first"},
		{t.State.Pin, "pin"},
		{t.State.CallsSetConfig(), "config"},
		{t.Traits.Block, "block"},
		{change.Roles, "roles"},
		{t.Routing.Combine, "combine"},
	} {
		if f.on {
			words = append(words, f.name)
		}
	}
	lines := []string{strings.Join(words, " ")}
	note := func(name string, value any, on bool) {
		if on {
			lines = append(lines, fmt.Sprintf("%s: %v", name, value))
		}
	}
	note("unbound", t.Refusal.Unbound, t.Refusal.Unbound != "")
	note("numbers", t.Effects.Numbers, len(t.Effects.Numbers) > 0)
	for _, l := range t.Effects.Reservations {
		note("lends", l.Sequence, true)
	}
	name := cmp.Or(t.Utility.Name, change.Command, change.Dropped)
	note("name", name, name != "")
	note("declare", t.State.Cursor, t.State.Cursor != "")
	note("tx", fmt.Sprintf("%+v", t.Utility.Tx), t.Utility.Tx != TxStmt{})
	set := t.Utility.Set
	if t.State.CallsSetConfig() {
		set = t.State.SetConfig[0]
	}
	note("set", strings.Replace(fmt.Sprintf("%+v", set), " Unread:false", "", 1), set.Verb != 0 || set.Name != "")
	for i := 1; i < len(t.State.SetConfig); i++ {
		note("and", fmt.Sprintf("%+v", t.State.SetConfig[i]), true)
	}
	note("prepare", fmt.Sprintf("%+v", t.Utility.Prepare), t.Utility.Prepare.Name != "")
	note("unknown", t.Refusal.Unknown, len(t.Refusal.Unknown) > 0)
	if t.Refusal.Draws != nil {
		text, _ := t.Refusal.Draws.Fill(args.SQL, func(i int) string { return fmt.Sprintf("$%d", 11+i) })
		note("drawn", text, true)
		for i, d := range t.Refusal.Draws.Draws {
			note(fmt.Sprintf("$%d", 11+i), strings.NewReplacer(" Named: Type:0", "", " Named: Type", " Type").Replace(fmt.Sprintf("%+v", d)), true)
		}
	}
	for _, n := range t.Notices {
		note("notice", n, true)
	}
	if change.Create != nil {
		note("create", fmt.Sprintf("%v %v key=%d %s", change.Create.Name, change.Create.Kind, change.Create.Key, change.Create.Notice), true)
	}
	if f := change.Filling; f != nil {
		note("made", f.Create, true)
		note("filled", f.Insert, true)
	}
	if c := t.Utility.Copy; c != nil {
		note("copy", fmt.Sprintf("from=%v columns=%d key=%d format=%d delimiter=%q null=%q quote=%q escape=%q header=%v", c.From, c.Columns, c.Key, c.Format,
			c.Delimiter, c.Null, c.Quote, c.Escape, c.HeaderLines > 0), true)
	}
	if c := t.Utility.Copy; c != nil {
		note("nowhere", true, c.Nowhere)
	}
	if f := t.across.gather; f != nil && f.sql == args.SQL {
		for _, in := range f.Scans {
			name := "pull"
			if in.t != nil {
				name += fmt.Sprint(" ", in.t.Kind)
				if shards, err := in.Shards(snap, args, nil); err == nil && in.t.Kind == Keyed {
					name += fmt.Sprint(" ", shards)
				}
			}
			note(name, in.pull, true)
		}
		for _, n := range f.Narrowings {
			note(fmt.Sprintf("part %d, %s", n.Scan+1, &n), n.Form.pull, true)
		}
		note("final", f.finalText(), true)
		if f.spread != nil {
			for _, in := range f.spread.Scans {
				note("or pull", in.pull, true)
			}
			note("and spread", f.spread.finalText(), true)
		}
		if m := f.merge; m != nil {
			note("merge", m.From.pull, true)
			note("limits", m.Limits.SQL, m.Limits.SQL != "")
		}
	}
	if t.across.steps != nil && t.across.steps.sql == args.SQL {
		for _, s := range t.across.steps.List {
			note("stage", s.plain("rows", true), true)
		}
	}
	if t.across.relocation != nil {
		note("moves", "rows", t.movesRows(2))
		if op, err := new(Relocate).forText(&planning{t: t, sql: args.SQL}); err == nil && t.movesRows(2) {
			r := op.(*Relocate)
			note("read", r.Read, true)
			note("insert", r.Insert.SQL, true)
			note("update", r.Update.SQL, true)
			note("delete", r.Delete.SQL, true)
		}
	}
	if table := t.across.replicated; table != nil {
		if op, err := (&Replicate{Table: table}).forText(&planning{t: t, sql: args.SQL}); err == nil {
			r := op.(*Replicate)
			note("first", r.First.SQL, true)
			note("others", r.Others.SQL, true)
		}
	}
	note("text", t.Utility.Explain.Text, t.Kind == Explain)
	switch {
	case routeErr != nil:
		lines = append(lines, "error: "+explainError(routeErr))
	case t.Kind == Reject || t.Kind == Syntax:
		lines = append(lines, "error: "+explainError(t.Refusal.Reason))
	}
	return strings.Join(lines, "\n")
}

func explainError(e *Error) string {
	s := e.Code + " " + e.Message
	if e.Detail != "" {
		s += " [" + e.Detail + "]"
	}
	return s
}

// gatherOf returns the Gather of a text, before a Merge takes its place.
func gatherOf(r *Router, snap *topology.Snapshot, env *Env, t *Template, sql string) (*Gather, *Error) {
	return (&planning{router: r, snap: snap, env: env, t: t, sql: sql}).gatherOfText()
}
