package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// executeSQL runs SQL EXECUTE. Backends know the statement by a name that sessions share, which replaces the client's
// name in the text.
func (s *runner) executeSQL(ctx context.Context, t *router.Template, sql string) error {
	p := s.names.prepared[t.Utility.Prepare.Name]
	if p == nil {
		return wire.Errorf(wire.CodeInvalidStatementName, "prepared statement \"%s\" does not exist", t.Utility.Prepare.Name)
	}
	s.names.noteUse(p)
	sql = strings.Clone(sql)
	if p.drawn == nil {
		return s.executePrepared(ctx, t, p, sql)
	}
	if given := len(t.Utility.Prepare.Arguments); given != p.drawn.params {
		return wrongArguments(t, p.drawn.params)
	}
	numbers, err := s.sequences.draw(ctx, p.drawn.Drawing)
	if err != nil {
		return err
	}
	sql = withArguments(sql, t.Utility.Prepare.NameSpan.End, numbers)
	return s.withNumbers(ctx, func() error {
		t, err := s.planner.template(ctx, sql)
		if err != nil {
			return err
		}
		return s.executePrepared(ctx, t, p, sql)
	})
}

// wrongArguments is PostgreSQL's error for an EXECUTE with too few arguments, or too many.
func wrongArguments(t *router.Template, expected int) error {
	err := wire.Errorf(wire.CodeSyntaxError, "wrong number of parameters for prepared statement \"%s\"", t.Utility.Prepare.Name)
	err.Detail = fmt.Sprintf("Expected %d parameters but got %d.", expected, len(t.Utility.Prepare.Arguments))
	return err
}

// withArguments gives the text of an EXECUTE with more arguments behind its own. name is where the name of the statement ends.
func withArguments(sql string, name int, values []string) string {
	at, before, after := name, "(", ")"
	lx := sqltext.Lexer{SQL: sql, StdStrings: true, Pos: name}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if tok == sqltext.TokSelf && sql[lx.Start] == ')' {
			at, before, after = lx.Start, ", ", ""
		}
	}
	list := make([]string, len(values))
	for i, v := range values {
		if list[i] = "NULL"; v != drawnNull {
			list[i] = backend.Literal(v)
		}
	}
	return sql[:at] + before + strings.Join(list, ", ") + after + sql[at:]
}

// executePrepared runs the EXECUTE of a statement that has all its numbers.
func (s *runner) executePrepared(ctx context.Context, t *router.Template, p *prepared, sql string) error {
	inner, err := s.currentTemplate(ctx, p)
	if err != nil {
		return err
	}
	if isOurs(inner) {
		return s.run(ctx, inner, p.sql)
	}
	if err := s.computePolicyValues(ctx, inner); err != nil {
		return err
	}
	s.residue.executes(inner, p.sql+" "+sql)
	s.names.overtakePortals(inner)
	s.expectReports(inner)
	if s.routes.Replicated {
		s.chooseReadMode(inner)
	}
	shards, err := s.destinationOfExecute(p, &t.Utility.Prepare)
	if refused, ok := err.(*router.Error); ok && refused.Code == wire.CodeFeatureNotSupported && slices.ContainsFunc(t.Utility.Prepare.Arguments, func(a router.Argument) bool { return !a.Known }) {
		if t, sql, err = s.settleArguments(ctx, p, t, sql); err == nil {
			shards, err = s.destinationOfExecute(p, &t.Utility.Prepare)
		}
	}
	if s.interprets(inner, err) {
		bound, err := s.boundArguments(ctx, s.backends.anyShardFor(inner), p, t)
		if err != nil {
			return err
		}
		return s.runScript(ctx, p.sql, bound)
	}
	if revoked, failed := s.revokeChoice(ctx, inner, p.sql, err); failed != nil {
		return failed
	} else if revoked {
		return s.executePrepared(ctx, t, p, sql)
	}
	if err == nil {
		err = s.temporary.reached(inner, shards)
	}
	if err != nil {
		return err
	}
	s.beginStatement(inner)
	if use := cmp.Or(inner.Effects.Time, t.Effects.Time); use != nil { // the shards prepare the statement before it runs
		if err := s.planner.claimTime(ctx, use, shards); err != nil {
			return err
		}
	}
	s.noteHeat(inner, &p.filled, len(shards))
	if !s.planner.fitsOneShard(inner, shards) {
		moving := slices.ContainsFunc(t.Utility.Prepare.Arguments, func(a router.Argument) bool { return sqltext.MovingTime(a.Value) })
		plain := (inner.Routing.Combine || inner.Kind == router.All) && !moving
		if !plain || inner.DDL != nil || !inner.Traits.Write && s.parameters.takesCuts() || inner.Kind == router.Insert || inner.Root(len(shards), &s.stmt.entries) != (router.Run{}) {
			shards = slices.Clone(shards)
			if err := s.executeBound(ctx, inner, p, t, shards); err != nil || !inner.Effects.UsesSequences() && !inner.Traits.Schema {
				return err
			}
			return s.afterwards(ctx, inner, shards)
		}
	}
	name := topology.Identifier(p.statement.Name)
	s.stmt.renamed.From = utf8.RuneCountInString(sql[:t.Utility.Prepare.NameSpan.Start])
	s.stmt.renamed.Shift = len(name) - utf8.RuneCountInString(sql[t.Utility.Prepare.NameSpan.Start:t.Utility.Prepare.NameSpan.End])
	shards = slices.Clone(shards)
	parts, err := s.executeParts(ctx, inner, p, t, sql, shards)
	if err != nil {
		return err
	}
	err = s.checkedAfter(ctx, inner, shards, func() error {
		switch {
		case len(shards) > 1:
			return s.several.runFragments(ctx, inner, parts)
		case s.reserves(inner, shards[0]):
			return s.several.reporting(ctx, inner, parts[0])
		}
		return s.several.runPlanOn(ctx, shards[0], inner, parts[0].SQL)
	})
	if err != nil || !inner.State.Pin && !inner.State.CallsSetConfig() && !inner.Effects.UsesSequences() {
		return err
	}
	return s.afterwards(ctx, inner, shards)
}

// destinationOfExecute gives the shards of a prepared statement with the arguments of an EXECUTE.
func (s *runner) destinationOfExecute(p *prepared, e *router.PrepareStmt) ([]topology.ShardID, error) {
	given := &arguments{list: e.Arguments, types: p.types}
	return s.planner.destinationOf(p, given, &given.absent)
}

// arguments gives the router the arguments of EXECUTE as values of parameters.
type arguments struct {
	list   []router.Argument
	types  []byte // declared types of the parameters, 4 bytes each
	absent bool   // the router has asked for an argument that is missing
}

func (a *arguments) Param(i int) (value []byte, binaryFormat, null, ok bool) {
	if i >= len(a.list) {
		a.absent = true
	}
	if i < 0 || i >= len(a.list) || !a.list[i].Known {
		return nil, false, false, false
	}
	return []byte(a.list[i].Value), false, a.list[i].Null, true
}

func (a *arguments) ParamType(i int) uint32 {
	if i < 0 || 4*i+4 > len(a.types) {
		return 0
	}
	return binary.BigEndian.Uint32(a.types[4*i:])
}

// executeBound runs SQL EXECUTE of a statement for which each shard gets another text. It runs as if the client had
// used Bind. e is the EXECUTE, t the template of the statement.
func (s *runner) executeBound(ctx context.Context, t *router.Template, p *prepared, e *router.Template, shards []topology.ShardID) error {
	bound, err := s.boundArguments(ctx, s.backends.firstOf(t, shards), p, e)
	if err != nil {
		return err
	}
	bound.shards = shards
	s.planner.setArgs(p.sql, p.literals, &bound.message)
	return s.checkedAfter(ctx, t, shards, func() error { return s.several.endOwn(ctx, s.runSeveral(ctx, t, shards, p.sql, bound)) })
}

// settleArguments has a shard evaluate the arguments of an EXECUTE, and gives the EXECUTE with their values: they may be shard keys.
func (s *runner) settleArguments(ctx context.Context, p *prepared, e *router.Template, sql string) (*router.Template, string, error) {
	bound, err := s.boundArguments(ctx, s.backends.anyShard(), p, e)
	if err != nil {
		return nil, "", err
	}
	values := make([]string, len(e.Utility.Prepare.Arguments))
	for i := range values {
		values[i] = drawnNull
		if value, _, null, _ := bound.message.Param(i); !null {
			values[i] = string(value)
		}
	}
	sql = withArguments(sql[:e.Utility.Prepare.NameSpan.End], e.Utility.Prepare.NameSpan.End, values)
	e, err = s.planner.template(ctx, sql)
	return e, sql, err
}

// boundArguments has a shard evaluate the arguments of an EXECUTE, and gives them as parameters of the prepared
// statement.
func (s *runner) boundArguments(ctx context.Context, shard topology.ShardID, p *prepared, e *router.Template) (*boundPortal, error) {
	l, err := s.planner.claimLane(ctx, shard)
	if err != nil {
		return nil, err
	}
	bound, err := s.boundArgumentsOn(l, p, e)
	l.sync()
	if failed := s.answers.receive(l); err == nil {
		err = failed
	}
	return bound, err
}

func (s *runner) boundArgumentsOn(l *lane, p *prepared, e *router.Template) (*boundPortal, error) {
	s.answers.askDescription(l, p.statement, parseHidden)
	if err := s.answers.receive(l); err != nil {
		return nil, err
	}
	types := l.params
	if n := len(types) / 4; n != len(e.Utility.Prepare.Arguments) {
		return nil, wrongArguments(e, n)
	}
	message := []byte{0, 0, 0, 0} // empty names of portal and statement, and no formats: all values are text
	message = binary.BigEndian.AppendUint16(message, uint16(len(e.Utility.Prepare.Arguments)))
	if len(e.Utility.Prepare.Arguments) > 0 {
		values, err := s.evaluate(l, types, e)
		if err != nil {
			return nil, err
		}
		for _, v := range values {
			message = append(message, v...)
		}
	}
	b, err := wire.ParseBind(append(message, 0, 0))
	if err != nil {
		return nil, wire.AsProtocol(err)
	}
	b.Types = types
	return &boundPortal{message: b, statement: p.statement}, nil
}

// evaluate gives the values of the arguments, each with 4 bytes of length in front.
func (s *runner) evaluate(l *lane, types []byte, e *router.Template) ([][]byte, error) {
	oids := make([]uint32, len(e.Utility.Prepare.Arguments))
	for i := range oids {
		oids[i] = binary.BigEndian.Uint32(types[4*i:])
	}
	named, err := s.answers.typesNamed(l, oids)
	if err != nil {
		return nil, err
	}
	list, text, places := make([]string, len(oids)), len("SELECT "), make([]int, len(oids))
	for i, oid := range oids {
		sql, ok := e.Utility.ArgumentSQL(i)
		if !ok {
			return nil, wire.Errorf(wire.CodeFeatureNotSupported, "an argument of EXECUTE cannot be written anew").WithHint("Give a literal.")
		}
		places[i] = text + len("(") + 1
		list[i] = "(" + sql + ")::" + named[oid].name
		text += utf8.RuneCountInString(list[i]) + len(", ")
	}
	row := &rowbuf.Buffer{Bounds: &rowbuf.Bounds{BytesMax: s.cluster.Live().QueryBytes, RowsMax: 1}}
	l.buffers = append(l.buffers[:0], row)
	l.restore = func(err *wire.Error) {
		at := slices.Index(places, err.Position)
		if err.Position = 0; at >= 0 {
			err.Position = e.Utility.Prepare.Arguments[at].At
		}
	}
	s.answers.sendParse(l, &backend.Statement{SQL: "SELECT " + strings.Join(list, ", ")}, parseHidden)
	l.runOwn("", bindNothing, executeCollect)
	err = s.answers.receive(l)
	l.restore, l.buffers = nil, nil
	return row.Columns, err
}

// executeParts gives what each shard is sent for an EXECUTE. It also makes sure that each shard has the prepared
// statement.
func (s *runner) executeParts(ctx context.Context, inner *router.Template, p *prepared, t *router.Template, sql string, shards []topology.ShardID) ([]execute.Fragment, error) {
	span := t.Utility.Prepare.NameSpan
	named := func(name string) string {
		return sql[:span.Start] + topology.Identifier(name) + sql[span.End:]
	}
	parts := make([]execute.Fragment, 0, len(shards))
	for _, shard := range shards {
		q := execute.Fragment{Shard: shard, SQL: p.sql}
		if len(shards) > 1 {
			if err := q.LeaveOutCopies(inner, s.several.State()); err != nil {
				return nil, err
			}
		}
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return nil, err
		}
		if q.Restore == nil {
			if err := s.ensurePrepared(l, p.statement); err != nil {
				return nil, err
			}
			q.SQL = named(p.statement.Name)
			parts = append(parts, q)
			continue
		}
		if err := s.replacePrepared(l, &backend.Statement{Name: ownedStatement, SQL: q.SQL, Types: p.statement.Types}); err != nil {
			return nil, err
		}
		q.SQL = named(ownedStatement)
		from := utf8.RuneCountInString(sql[:span.Start])
		shift := len(topology.Identifier(ownedStatement)) - utf8.RuneCountInString(sql[span.Start:span.End])
		q.Restore = func(e *wire.Error) {
			if e.Position > from {
				e.Position -= shift
			}
			e.Message = strings.ReplaceAll(e.Message, `"`+ownedStatement+`"`, `"`+t.Utility.Prepare.Name+`"`)
		}
		parts = append(parts, q)
	}
	return parts, nil
}
