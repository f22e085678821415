package proxy

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// executeSQL runs SQL EXECUTE. Backends know the statement by a name that sessions share, which replaces the client's
// name in the text.
func (s *runner) executeSQL(ctx context.Context, t *router.Template, sql string) error {
	p := s.Names.Prepared[t.Utility.Prepare.Name]
	if p == nil {
		return wire.Errorf(wire.CodeInvalidStatementName, "prepared statement \"%s\" does not exist", t.Utility.Prepare.Name)
	}
	s.Names.NoteUse(p)
	sql = strings.Clone(sql)
	if p.Drawn == nil {
		return s.executePrepared(ctx, t, p, sql)
	}
	if given := len(t.Utility.Prepare.Arguments); given != p.Drawn.Params {
		return wrongArguments(t, p.Drawn.Params)
	}
	numbers, err := s.sequences.Draw(ctx, p.Drawn.Drawing)
	if err != nil {
		return err
	}
	sql = withArguments(sql, t.Utility.Prepare.NameSpan.End, numbers)
	return s.withNumbers(ctx, func() error {
		t, err := s.Planner.Template(ctx, sql)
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
		if list[i] = "NULL"; v != dispatch.DrawnNull {
			list[i] = backend.Literal(v)
		}
	}
	return sql[:at] + before + strings.Join(list, ", ") + after + sql[at:]
}

// executePrepared runs the EXECUTE of a statement that has all its numbers.
func (s *runner) executePrepared(ctx context.Context, t *router.Template, p *session.Prepared, sql string) error {
	inner, err := s.currentTemplate(ctx, p)
	if err != nil {
		return err
	}
	if isOurs(inner) {
		return s.run(ctx, inner, p.SQL)
	}
	s.Residue.Executes(inner, p.SQL+" "+sql)
	s.Stmt.Reports, s.Stmt.Conflicts, s.Stmt.Gives = s.Reports(inner), inner.Effects.Conflicts, inner.Effects.Gives
	if s.Routes.Replicated {
		s.chooseReadMode(inner)
	}
	shards, err := s.destinationOfExecute(p, &t.Utility.Prepare)
	if refused, ok := err.(*router.Error); ok && refused.Code == wire.CodeFeatureNotSupported && slices.ContainsFunc(t.Utility.Prepare.Arguments, func(a router.Argument) bool { return !a.Known }) {
		if t, sql, err = s.settleArguments(ctx, p, t, sql); err == nil {
			shards, err = s.destinationOfExecute(p, &t.Utility.Prepare)
		}
	}
	if err == nil {
		err = s.Temporary.Reached(inner, shards)
	}
	if err != nil {
		return err
	}
	s.BeginStatement(inner)
	s.NoteHeat(inner, len(shards))
	if !s.Planner.FitsOneShard(inner, shards) {
		if plain := inner.Routing.Combine || inner.Kind == router.All; !plain || inner.DDL != nil || inner.Kind == router.Insert || inner.Root(len(shards), &s.Stmt.Entries) != (router.Run{}) {
			shards = slices.Clone(shards)
			if err := s.executeBound(ctx, inner, p, t, shards); err != nil || len(inner.Effects.Numbers) == 0 && !inner.Traits.Schema {
				return err
			}
			return s.afterwards(ctx, inner, shards)
		}
	}
	name := topology.Identifier(p.Statement.Name)
	s.Stmt.Renamed.From = utf8.RuneCountInString(sql[:t.Utility.Prepare.NameSpan.Start])
	s.Stmt.Renamed.Shift = len(name) - utf8.RuneCountInString(sql[t.Utility.Prepare.NameSpan.Start:t.Utility.Prepare.NameSpan.End])
	shards = slices.Clone(shards)
	parts, err := s.executeParts(ctx, inner, p, t, sql, shards)
	if err != nil {
		return err
	}
	if len(shards) == 1 && s.Reserves(inner, shards[0]) {
		err = s.several.Reporting(ctx, inner, parts[0])
	} else if len(shards) == 1 {
		err = s.several.RunPlanOn(ctx, shards[0], inner, parts[0].SQL)
	} else {
		err = s.several.RunFragments(ctx, inner, parts)
	}
	if err != nil || !inner.State.Pin && !inner.State.CallsSetConfig() && len(inner.Effects.Numbers) == 0 {
		return err
	}
	return s.afterwards(ctx, inner, shards)
}

// destinationOfExecute gives the shards of a prepared statement with the arguments of an EXECUTE.
func (s *runner) destinationOfExecute(p *session.Prepared, e *router.PrepareStmt) ([]topology.ShardID, error) {
	s.Stmt.Args.Keys.Reset()
	if s.Parameters.Bound == session.Unbound && (p.Template.Kind == router.Keyed || p.Template.Kind == router.Insert) {
		given := &arguments{list: e.Arguments, types: p.Types}
		s.Planner.SetArgs(p.SQL, p.Literals, given)
		var err *router.Error
		if s.Stmt.Shards, err = p.Template.Route(s.Stmt.Snap, &s.Stmt.Args, s.Stmt.Shards[:0]); err != nil {
			if given.absent { // arguments are missing: any shard gives PostgreSQL's error
				return append(s.Stmt.Shards[:0], s.Backends.AnyShard()), nil
			}
			return nil, err
		}
		return s.Stmt.Shards, nil
	}
	return s.Planner.Destination(p.Template, p.SQL)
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
func (s *runner) executeBound(ctx context.Context, t *router.Template, p *session.Prepared, e *router.Template, shards []topology.ShardID) error {
	bound, err := s.boundArguments(ctx, s.Backends.FirstOf(t, shards), p, e)
	if err != nil {
		return err
	}
	bound.Shards = shards
	s.Planner.SetArgs(p.SQL, p.Literals, &bound.Message)
	return s.several.EndOwn(ctx, s.runSeveral(ctx, t, shards, p.SQL, bound))
}

// settleArguments has a shard evaluate the arguments of an EXECUTE, and gives the EXECUTE with their values: they may be shard keys.
func (s *runner) settleArguments(ctx context.Context, p *session.Prepared, e *router.Template, sql string) (*router.Template, string, error) {
	bound, err := s.boundArguments(ctx, s.Backends.AnyShard(), p, e)
	if err != nil {
		return nil, "", err
	}
	values := make([]string, len(e.Utility.Prepare.Arguments))
	for i := range values {
		values[i] = dispatch.DrawnNull
		if value, _, null, _ := bound.Message.Param(i); !null {
			values[i] = string(value)
		}
	}
	sql = withArguments(sql[:e.Utility.Prepare.NameSpan.End], e.Utility.Prepare.NameSpan.End, values)
	e, err = s.Planner.Template(ctx, sql)
	return e, sql, err
}

// boundArguments has a shard evaluate the arguments of an EXECUTE, and gives them as parameters of the prepared
// statement.
func (s *runner) boundArguments(ctx context.Context, shard topology.ShardID, p *session.Prepared, e *router.Template) (*session.BoundPortal, error) {
	l, err := s.Planner.ClaimLane(ctx, shard)
	if err != nil {
		return nil, err
	}
	bound, err := s.boundArgumentsOn(l, p, e)
	l.Sync()
	if failed := s.Answers.Receive(l); err == nil {
		err = failed
	}
	return bound, err
}

func (s *runner) boundArgumentsOn(l *session.Lane, p *session.Prepared, e *router.Template) (*session.BoundPortal, error) {
	s.Answers.AskDescription(l, p.Statement, session.ParseHidden)
	if err := s.Answers.Receive(l); err != nil {
		return nil, err
	}
	types := l.Params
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
	return &session.BoundPortal{Message: b, Statement: p.Statement}, nil
}

// evaluate gives the values of the arguments, each with 4 bytes of length in front.
func (s *runner) evaluate(l *session.Lane, types []byte, e *router.Template) ([][]byte, error) {
	oids := make([]uint32, len(e.Utility.Prepare.Arguments))
	for i := range oids {
		oids[i] = binary.BigEndian.Uint32(types[4*i:])
	}
	named, err := s.Answers.TypesNamed(l, oids)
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
		list[i] = "(" + sql + ")::" + named[oid].Name
		text += utf8.RuneCountInString(list[i]) + len(", ")
	}
	row := &rowbuf.Buffer{Bounds: &rowbuf.Bounds{BytesMax: s.Cluster.Live().QueryBytes, RowsMax: 1}}
	l.Buffers = append(l.Buffers[:0], row)
	l.Restore = func(err *wire.Error) {
		at := slices.Index(places, err.Position)
		if err.Position = 0; at >= 0 {
			err.Position = e.Utility.Prepare.Arguments[at].At
		}
	}
	s.Answers.SendParse(l, &backend.Statement{SQL: "SELECT " + strings.Join(list, ", ")}, session.ParseHidden)
	l.RunOwn("", session.BindNothing, session.ExecuteCollect)
	err = s.Answers.Receive(l)
	l.Restore, l.Buffers = nil, nil
	return row.Columns, err
}

// executeParts gives what each shard is sent for an EXECUTE. It also makes sure that each shard has the prepared
// statement.
func (s *runner) executeParts(ctx context.Context, inner *router.Template, p *session.Prepared, t *router.Template, sql string, shards []topology.ShardID) ([]execute.Fragment, error) {
	span := t.Utility.Prepare.NameSpan
	named := func(name string) string {
		return sql[:span.Start] + topology.Identifier(name) + sql[span.End:]
	}
	parts := make([]execute.Fragment, 0, len(shards))
	for _, shard := range shards {
		q := execute.Fragment{Shard: shard, SQL: p.SQL}
		if len(shards) > 1 {
			if err := q.LeaveOutCopies(inner, s.several.State()); err != nil {
				return nil, err
			}
		}
		l, err := s.Backends.Lane(ctx, shard)
		if err != nil {
			return nil, err
		}
		if q.Restore == nil {
			if err := s.ensurePrepared(l, p.Statement); err != nil {
				return nil, err
			}
			q.SQL = named(p.Statement.Name)
			parts = append(parts, q)
			continue
		}
		if err := s.replacePrepared(l, &backend.Statement{Name: ownedStatement, SQL: q.SQL, Types: p.Statement.Types}); err != nil {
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
