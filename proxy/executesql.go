package proxy

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// executeSQL runs SQL EXECUTE. Backends know the statement by a name that sessions share, which replaces the client's
// name in the text.
func (s *runner) executeSQL(ctx context.Context, t *router.Template, sql string) error {
	p := s.names.prepared[t.Prepare.Name]
	if p == nil {
		return wire.Errorf(wire.CodeInvalidStatementName, "prepared statement \"%s\" does not exist", t.Prepare.Name)
	}
	s.names.noteUse(p)
	sql = strings.Clone(sql)
	if p.drawn == nil {
		return s.executePrepared(ctx, t, p, sql)
	}
	if given := len(t.Prepare.Arguments); given != p.drawn.params {
		return wrongArguments(t, p.drawn.params)
	}
	numbers, err := s.sequences.draw(ctx, p.drawn.Drawing)
	if err != nil {
		return err
	}
	sql = withArguments(sql, t.Prepare.NameSpan.End, numbers)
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
	err := wire.Errorf(wire.CodeSyntaxError, "wrong number of parameters for prepared statement \"%s\"", t.Prepare.Name)
	err.Detail = fmt.Sprintf("Expected %d parameters but got %d.", expected, len(t.Prepare.Arguments))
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
			list[i] = quote(v)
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
	s.stmt.tells, s.stmt.conflicts = s.tells(inner), inner.Conflicts
	if s.routes.replicated {
		s.chooseReadMode(inner)
	}
	shards, err := s.destinationOfExecute(p, &t.Prepare)
	if refused, ok := err.(*router.Error); ok && refused.Code == wire.CodeFeatureNotSupported && slices.ContainsFunc(t.Prepare.Arguments, func(a router.Argument) bool { return !a.Known }) {
		if t, sql, err = s.settleArguments(ctx, p, t, sql); err == nil {
			shards, err = s.destinationOfExecute(p, &t.Prepare)
		}
	}
	if err == nil {
		err = s.temporary.reached(inner, shards)
	}
	if err != nil {
		return err
	}
	if !s.planner.fitsOneShard(inner, shards) {
		if plain := inner.Combine || inner.Kind == router.All; !plain || inner.Finishes() || inner.GathersFirst() || inner.Feeds() || inner.Staged() ||
			inner.Kind == router.Insert || inner.MovesRows(len(shards)) || inner.Replays() {
			shards = slices.Clone(shards)
			if err := s.executeBound(ctx, inner, p, t, shards); err != nil || len(inner.Numbers) == 0 {
				return err
			}
			return s.afterwards(ctx, inner, shards)
		}
	}
	name := quoteIdentifier(p.statement.Name)
	s.stmt.renamed.from = utf8.RuneCountInString(sql[:t.Prepare.NameSpan.Start])
	s.stmt.renamed.shift = len(name) - utf8.RuneCountInString(sql[t.Prepare.NameSpan.Start:t.Prepare.NameSpan.End])
	shards = slices.Clone(shards)
	parts, err := s.executeParts(ctx, inner, p, t, sql, shards)
	if err != nil {
		return err
	}
	if len(shards) == 1 && s.borrows(inner, shards[0]) {
		err = s.several.telling(ctx, inner, parts[0])
	} else if len(shards) == 1 {
		err = s.several.runPlanOn(ctx, shards[0], inner, parts[0].sql)
	} else {
		err = s.several.runParts(ctx, inner, shards, func() ([]part, error) { return parts, nil })
	}
	if err != nil || !inner.Pin && !inner.Config && len(inner.Numbers) == 0 {
		return err
	}
	return s.afterwards(ctx, inner, shards)
}

// destinationOfExecute gives the shards of a prepared statement with the arguments of an EXECUTE.
func (s *runner) destinationOfExecute(p *prepared, e *router.PrepareStmt) ([]topology.ShardID, error) {
	s.stmt.args.Keys.Reset()
	if s.parameters.bound == unbound && (p.template.Kind == router.Keyed || p.template.Kind == router.Insert) {
		given := &arguments{list: e.Arguments, types: p.types}
		s.planner.setArgs(p.sql, p.literals, given)
		var err *router.Error
		if s.stmt.shards, err = p.template.Route(s.stmt.snap, &s.stmt.args, s.stmt.shards[:0]); err != nil {
			if given.absent { // arguments are missing: any shard gives PostgreSQL's error
				return append(s.stmt.shards[:0], s.backends.anyShard()), nil
			}
			return nil, err
		}
		return s.stmt.shards, nil
	}
	return s.planner.destination(p.template, p.sql)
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
	return s.several.endOwn(ctx, s.writer.run(ctx, t, shards, p.sql, bound))
}

// settleArguments has a shard evaluate the arguments of an EXECUTE, and gives the EXECUTE with their values: they may be shard keys.
func (s *runner) settleArguments(ctx context.Context, p *prepared, e *router.Template, sql string) (*router.Template, string, error) {
	bound, err := s.boundArguments(ctx, s.backends.anyShard(), p, e)
	if err != nil {
		return nil, "", err
	}
	values := make([]string, len(e.Prepare.Arguments))
	for i := range values {
		values[i] = drawnNull
		if value, _, null, _ := bound.message.Param(i); !null {
			values[i] = string(value)
		}
	}
	sql = withArguments(sql[:e.Prepare.NameSpan.End], e.Prepare.NameSpan.End, values)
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
	if n := len(types) / 4; n != len(e.Prepare.Arguments) {
		return nil, wrongArguments(e, n)
	}
	message := []byte{0, 0, 0, 0} // empty names of portal and statement, and no formats: all values are text
	message = binary.BigEndian.AppendUint16(message, uint16(len(e.Prepare.Arguments)))
	if len(e.Prepare.Arguments) > 0 {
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
		return nil, asProtocol(err)
	}
	b.Types = types
	return &boundPortal{message: b, statement: p.statement, heads: true}, nil
}

// evaluate gives the values of the arguments, each with 4 bytes of length in front.
func (s *runner) evaluate(l *lane, types []byte, e *router.Template) ([][]byte, error) {
	oids := make([]uint32, len(e.Prepare.Arguments))
	for i := range oids {
		oids[i] = binary.BigEndian.Uint32(types[4*i:])
	}
	named, err := s.answers.typesNamed(l, oids)
	if err != nil {
		return nil, err
	}
	list, text, places := make([]string, len(oids)), len("SELECT "), make([]int, len(oids))
	for i, oid := range oids {
		sql, ok := e.ArgumentSQL(i)
		if !ok {
			return nil, wire.Errorf(wire.CodeFeatureNotSupported, "an argument of EXECUTE cannot be written anew").WithHint("Give a literal.")
		}
		places[i] = text + len("(") + 1
		list[i] = "(" + sql + ")::" + named[oid].name
		text += utf8.RuneCountInString(list[i]) + len(", ")
	}
	row := &pulledRows{bounds: &pullBounds{bytesMax: s.cluster.Live().QueryBytes, rowsMax: 1}}
	l.pulls = append(l.pulls[:0], row)
	l.restore = func(err *wire.Error) {
		at := slices.Index(places, err.Position)
		if err.Position = 0; at >= 0 {
			err.Position = e.Prepare.Arguments[at].At
		}
	}
	s.answers.sendParse(l, &backend.Statement{SQL: "SELECT " + strings.Join(list, ", ")}, parseHidden)
	l.runOwn("", bindNothing, executePull)
	err = s.answers.receive(l)
	l.restore, l.pulls = nil, nil
	return row.columns, err
}

// executeParts gives what each shard is sent for an EXECUTE. It also makes sure that each shard has the prepared
// statement.
func (s *runner) executeParts(ctx context.Context, inner *router.Template, p *prepared, t *router.Template, sql string, shards []topology.ShardID) ([]part, error) {
	span := t.Prepare.NameSpan
	named := func(name string) string {
		return sql[:span.Start] + quoteIdentifier(name) + sql[span.End:]
	}
	parts := make([]part, 0, len(shards))
	for _, shard := range shards {
		q := part{shard: shard, sql: p.sql}
		if len(shards) > 1 {
			var err error
			if q, err = s.several.owned(inner, q); err != nil {
				return nil, err
			}
		}
		l, err := s.backends.lane(ctx, shard)
		if err != nil {
			return nil, err
		}
		if q.restore == nil {
			if err := s.ensurePrepared(l, p.statement); err != nil {
				return nil, err
			}
			q.sql = named(p.statement.Name)
			parts = append(parts, q)
			continue
		}
		if err := s.replacePrepared(l, &backend.Statement{Name: ownedStatement, SQL: q.sql, Types: p.statement.Types}); err != nil {
			return nil, err
		}
		q.sql = named(ownedStatement)
		from := utf8.RuneCountInString(sql[:span.Start])
		shift := len(quoteIdentifier(ownedStatement)) - utf8.RuneCountInString(sql[span.Start:span.End])
		q.restore = func(e *wire.Error) {
			if e.Position > from {
				e.Position -= shift
			}
			e.Message = strings.ReplaceAll(e.Message, `"`+ownedStatement+`"`, `"`+t.Prepare.Name+`"`)
		}
		parts = append(parts, q)
	}
	return parts, nil
}
