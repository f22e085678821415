package router

import (
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/copydata"
	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// copyReader reads COPY.
type copyReader struct{ *placer }

// copyStmt reads COPY. COPY (query) TO runs as its query does.
func (a *copyReader) copyStmt(s *pg.CopyStmt) {
	t := a.t
	if s.IsProgram || s.Filename != "" {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "COPY with a file or program of the server is not supported",
			Hint: "Use COPY FROM STDIN or COPY TO STDOUT; psql's \\copy does so.",
		})
	}
	c := &CopyStmt{Layout: copydata.Layout{Key: -1}, From: s.IsFrom}
	if s.Query != nil {
		a.rows(s.Query)
		a.copyQuery(s, c)
		a.oneShard("COPY of a query over several shards is not supported")
		a.later("COPY")
		t.Traits.Returns = false
	} else if !a.copyTable(s, c) {
		return
	}
	t.Utility.Copy = c
	a.copyOptions(s, c)
	if s.WhereClause != nil {
		a.expression(s.WhereClause, &scope{level: &level{top: true}})
	}
	if s.IsFrom && c.Table != nil {
		a.noteWritten(c.Table)
	}
	if s.IsFrom && c.Table != nil && c.Table.Kind.Replicated() {
		a.copies = append(a.copies, c.Table)
		a.placeCopies(nil)
		if a.refusal == nil {
			t.Kind = Copy
		}
	}
}

// copyQuery notes the query of COPY (query) TO where it needs several shards: the proxy then plans the query by itself.
func (a *copyReader) copyQuery(s *pg.CopyStmt, c *CopyStmt) {
	t := a.t
	one := t.Kind == Any || t.Kind == Cursor || t.Kind == Keyed && t.Routing.oneKey() && !t.Relocates() ||
		t.Kind == Insert && len(t.Routing.rows) == 1 && !t.seeks()
	draws := a.awaitsNumbers() && s.Query.GetSelectStmt() == nil
	if s.IsProgram || s.Filename != "" || a.env.Bound || a.parseOnly || draws || len(t.Refusal.Unknown) > 0 || a.refusal == nil && one {
		return
	}
	if s.Query.GetSelectStmt() == nil && returningOf(s.Query) == nil {
		a.reject(&Error{Code: codeNotSupported, Message: "COPY query must have a RETURNING clause"})
		return
	}
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings}
	for lx.Next(); lx.Next() != sqltext.TokSelf; {
	}
	c.Query = Span{Start: lx.Pos, End: a.endOf(lx.Start) - 1}
	a.refusal, t.Refusal.Reason, t.Kind, t.Routing.keys, t.Routing.rows, t.across.anchor = nil, nil, Copy, nil, nil, nil
}

// copyTable reads the table and columns of COPY.
func (a *copyReader) copyTable(s *pg.CopyStmt, c *CopyStmt) bool {
	t := a.t
	t.Traits.Write = s.IsFrom
	table, known := a.table(s.Relation)
	if table.IsTemporary() {
		a.usesTemporary(table.Name)
	}
	switch {
	case table != nil && table.Kind == topology.Temporary && a.copyTemporary(s, c, table):
		return false
	case table == nil && !known:
		a.unknown(s.Relation)
		a.parseOnly = s.IsFrom
		fallthrough
	case table == nil, !table.Placed() && !s.IsFrom:
		t.Kind, t.Utility.Copy = Any, c
		c.Columns = len(s.Attlist)
		a.copyOptions(s, c)
		return false
	case table.Kind == topology.Other:
		a.elsewhere(table)
		return false
	case table.Kind == topology.View:
		a.refuse(&Error{
			Code: codeNotSupported, Message: "COPY into view " + quoteName(table.Name) + " is not supported", Hint: "Copy into the table below it.",
		})
		return false
	case table.Problem != "" || table.Kind.ByKey() && table.Key < 0:
		a.refuse(&Error{Code: codeNotSupported, Message: "table " + quoteName(table.Name) + " has no usable shard key", Detail: table.Problem})
		return false
	}
	a.mention(table)
	if table.Kind.OnFirstShard() {
		a.usesSingle("table " + quoteName(table.Name))
	}
	a.rowWork().filter(table)
	if s.IsFrom {
		a.noteSideEffects(table, topology.OnInsert, nil)
		a.checkAccesses(0, true)
	}
	t.Kind, c.Table = Copy, table
	var columns []int
	if s.IsFrom {
		targets := make([]*pg.Node, len(s.Attlist))
		for i, name := range sqltree.Names(s.Attlist) {
			targets[i] = pg.MakeResTargetNodeWithName(name, -1)
		}
		width := len(targets)
		if width == 0 {
			columns = stored(table)
		} else {
			columns = a.insertColumns(table, targets, width, pg.OverridingKind_OVERRIDING_NOT_SET)
			a.copyList(s, c, columns)
			a.copyDraws(s, c, columns)
			a.drawn = nil
		}
		for at, i := range columns {
			a.gives(table, i)
			if table.Kind.Replicated() && i >= 0 && sqltext.MayHoldTime(table.Columns[i].Type) {
				c.Fixed = append(c.Fixed, copydata.Field{At: at, Column: i})
			}
		}
	} else if columns = stored(table); len(s.Attlist) > 0 {
		columns = nil
		for _, name := range sqltree.Names(s.Attlist) {
			columns = append(columns, table.ColumnIndex(name))
		}
	}
	c.Columns = len(columns)
	for i, column := range append(columns[:len(columns):len(columns)], c.Drawn...) {
		if table.Kind.ByKey() && column == table.Key {
			c.Key = i
		}
	}
	if !s.IsFrom && table.Kind.ByKey() {
		t.across.anchor = a.copyAnchor(s, table)
	}
	if s.IsFrom && table.Colocation != nil {
		c.Finder = a.neededFinder(table)
	}
	if s.IsFrom && table.Kind.ByKey() && c.Key < 0 {
		switch shardkey.ByDefault(table) {
		case shardkey.NullFails:
			c.Nowhere = true
		case shardkey.NullRefused:
			a.refuse(missingKey(table))
		}
	}
	return true
}

// copyTemporary reads COPY of a temporary table, which runs like any statement of the backend that has the table. It returns false where the rows need
// numbers of other sequences than the session's own.
func (a *copyReader) copyTemporary(s *pg.CopyStmt, c *CopyStmt, table *topology.Table) bool {
	if s.IsFrom && len(s.Attlist) > 0 {
		listed := sqltree.Names(s.Attlist)
		for i := range table.Columns {
			if table.Columns[i].Sequence && !slices.Contains(listed, table.Columns[i].Name) {
				return false
			}
		}
	}
	a.t.Kind, a.t.Utility.Copy, c.Table = Copy, c, table
	a.t.State.TemporaryNumbers = s.IsFrom && table.Numbered
	return true
}

// copyDraws finds the columns for which the rows of COPY … FROM need numbers of sequences, or the default of the shard key.
func (a *copyReader) copyDraws(s *pg.CopyStmt, c *CopyStmt, columns []int) {
	for i := range c.Table.Columns {
		column := &c.Table.Columns[i]
		d, draws := drawOf(c.Table, i)
		switch of := topology.KeyTypeOf(column.Type); {
		case !draws && !column.Sequence || slices.Contains(columns, i):
			continue
		case draws && d.Verb == DrawNext:
		case draws && of == topology.KeyInt: // the data must not have a fraction
			d.Sequence = "CAST((" + d.Sequence + ") AS pg_catalog.int8)"
		case !draws || isBinary(s) && of != topology.KeyText && of != topology.KeyUUID:
			c.Draws, c.Drawn = nil, nil
			return
		}
		c.Draws, c.Drawn = append(c.Draws, d), append(c.Drawn, i)
	}
	if len(c.Draws) == 0 || a.refusal != a.drawRefusal {
		return
	}
	a.refusal, a.drawRefusal, a.t.Refusal.Reason, a.t.Kind = nil, nil, nil, Copy
}

// copyList finds the list of columns of COPY … FROM, and the columns that the list leaves out.
func (a *copyReader) copyList(s *pg.CopyStmt, c *CopyStmt, columns []int) {
	lx := sqltext.Lexer{SQL: a.sql, StdStrings: a.env.StdStrings, Pos: int(s.Relation.Location)}
	for tok := lx.Next(); tok != sqltext.TokEnd && tok != sqltext.TokSelf; tok = lx.Next() { // up to its parenthesis
	}
	if c.list = lx.Pos; c.Table.Kind.ByKey() || c.Table.Kind.OnFirstShard() {
		c.omitted = slices.DeleteFunc(stored(c.Table), func(i int) bool { return slices.Contains(columns, i) })
	}
}

func isBinary(s *pg.CopyStmt) bool {
	return slices.ContainsFunc(s.Options, func(n *pg.Node) bool {
		format, _ := optionValue(n.GetDefElem())
		return strings.EqualFold(n.GetDefElem().GetDefname(), "format") && format == "binary"
	})
}

// stored gives the columns that COPY without a column list copies: all but the generated ones.
func stored(table *topology.Table) (columns []int) {
	for i := range table.Columns {
		if !table.Columns[i].Generated {
			columns = append(columns, i)
		}
	}
	return columns
}

// copyOptions reads the options, of the old syntax too, which the grammar gives the same names. An option or value that it does not know is never guessed at:
// either a shard reports it as an error, or the statement is refused (parseOnly).
func (a *copyReader) copyOptions(s *pg.CopyStmt, c *CopyStmt) {
	c.Delimiter, c.Null = '\t', `\N`
	var delimiter, null, quote, escape *string
	for _, n := range s.Options {
		d := n.GetDefElem()
		value, simple := optionValue(d)
		switch strings.ToLower(d.Defname) {
		case "format":
			switch value {
			case "csv":
				c.Format = copydata.CSV
			case "binary":
				c.Format = copydata.Binary
			case "text":
				c.Format = copydata.Text
			default:
				a.parseOnly = true
			}
		case "delimiter":
			delimiter = &value
		case "null":
			null, a.parseOnly = &value, a.parseOnly || !simple
		case "quote":
			quote = &value
		case "escape":
			escape = &value
		case "header":
			var known bool
			if c.HeaderLines, known = headerLines(d); !known || c.HeaderLines > 1 && !s.IsFrom {
				a.parseOnly = true
			}
		case "on_error":
			if !strings.EqualFold(value, "stop") && !strings.EqualFold(value, "ignore") { // with set_null, the shard key of a row could become NULL
				a.parseOnly = true
			}
		case "freeze", "force_quote", "log_verbosity": // each shard follows these by itself
		case "force_null":
			c.ForceNull = namesKey(d, c.Table)
		case "force_not_null":
			c.ForceNotNull = namesKey(d, c.Table)
		case "reject_limit":
			if s.IsFrom {
				a.refuse(&Error{Code: codeNotSupported, Message: "option REJECT_LIMIT of COPY FROM is not supported: each shard would count by itself"})
			}
		case "encoding":
			c.Encoding = value
			if name := strings.ReplaceAll(strings.ToLower(value), "-", ""); s.IsFrom && name != "utf8" && name != "unicode" {
				a.refuse(&Error{
					Code: codeNotSupported, Message: "COPY FROM in encoding " + quoteName(value) + " is not supported", Hint: "Convert the data to UTF8.",
				})
			}
		case "default":
			if s.IsFrom {
				a.refuse(&Error{Code: codeNotSupported, Message: "option DEFAULT of COPY FROM is not supported", Hint: "Give the values."})
			}
		default:
			a.parseOnly = true
		}
	}
	if c.Format == copydata.CSV {
		c.Delimiter, c.Null, c.Quote = ',', "", '"'
	}
	if null != nil {
		c.Null = *null
	}
	for _, o := range []struct {
		given *string
		to    *byte
	}{{delimiter, &c.Delimiter}, {quote, &c.Quote}} {
		if o.given != nil && len(*o.given) == 1 {
			*o.to = (*o.given)[0]
		} else if o.given != nil {
			a.parseOnly = true // the server wants one byte
		}
	}
	c.Escape = c.Quote
	if escape != nil && len(*escape) == 1 {
		c.Escape = (*escape)[0]
	} else if escape != nil {
		a.parseOnly = true
	}
}

// namesKey reports whether the columns of an option, * standing for all, have the shard key among them.
func namesKey(d *pg.DefElem, table *topology.Table) bool {
	if d.GetArg().GetAStar() != nil {
		return true
	}
	return table != nil && table.Key >= 0 && slices.Contains(sqltree.Names(d.GetArg().GetList().GetItems()), table.KeyColumn())
}

// headerLines reads the option HEADER. From PostgreSQL 19 on it may be a number of lines.
func headerLines(d *pg.DefElem) (lines int, known bool) {
	value, _ := optionValue(d)
	switch strings.ToLower(value) {
	case "true", "on", "match":
		return 1, true
	case "false", "off":
		return 0, true
	}
	if d.GetArg() == nil {
		return 1, true
	}
	lines, err := strconv.Atoi(value)
	return lines, err == nil && lines >= 0
}

// optionValue reads the value of an option as the text that PostgreSQL takes it for. simple is false if it is not a word, a string, a boolean or a number.
func optionValue(d *pg.DefElem) (value string, simple bool) {
	switch v := d.GetArg().GetNode().(type) {
	case *pg.Node_String_:
		return v.String_.Sval, true
	case *pg.Node_AConst:
		return v.AConst.GetSval().GetSval(), v.AConst.GetSval() != nil
	case *pg.Node_Boolean:
		return strconv.FormatBool(v.Boolean.Boolval), true
	case *pg.Node_Integer:
		return strconv.Itoa(int(v.Integer.Ival)), true
	case *pg.Node_Float:
		return v.Float.Fval, true
	}
	return "", false
}
