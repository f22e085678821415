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
	"shardproxy/proxy/lane"
	"shardproxy/proxy/sequence"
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
	numbers, err := s.Draw(ctx, p.drawn.Drawing)
	if err != nil {
		return err
	}
	sql = withArguments(sql, t.Utility.Prepare.NameSpan.End, numbers)
	return s.withNumbers(ctx, func() error {
		t, err := s.template(ctx, sql)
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
		if list[i] = "NULL"; v != sequence.Null {
			list[i] = backend.Literal(v)
		}
	}
	return sql[:at] + before + strings.Join(list, ", ") + after + sql[at:]
}

// executePrepared runs the EXECUTE of a statement that has all its numbers.
func (s *runner) executePrepared(ctx context.Context, t *router.Template, p *prepared, sql string) error {
	if _, err := s.currentTemplate(ctx, p); err != nil {
		return err
	}
	r := p.request(nil)
	if !isOurs(p.template) {
		r.command = &executeCommand{template: t, sql: sql, types: p.types}
		r.params = r.command
		s.rounds.chooseReads(p.template)
	}
	return s.run(ctx, &r)
}

// executeCommand is the SQL EXECUTE around a request. It gives the router its constant arguments as parameters.
type executeCommand struct {
	template *router.Template
	sql      string
	types    []byte // declared types of the parameters, 4 bytes each
	lacking  bool   // the router has asked for an argument that is missing
}

func (c *executeCommand) arguments() []router.Argument { return c.template.Utility.Prepare.Arguments }

// Param implements router.ParamSource.
func (c *executeCommand) Param(i int) (value []byte, binaryFormat, null, ok bool) {
	list := c.arguments()
	if i >= len(list) {
		c.lacking = true
	}
	if i < 0 || i >= len(list) || !list[i].Known {
		return nil, false, false, false
	}
	return []byte(list[i].Value), false, list[i].Null, true
}

// ParamType implements router.ParamSource.
func (c *executeCommand) ParamType(i int) uint32 {
	if i < 0 || 4*i+4 > len(c.types) {
		return 0
	}
	return binary.BigEndian.Uint32(c.types[4*i:])
}

func (c *executeCommand) isConstant() bool {
	return !slices.ContainsFunc(c.arguments(), func(a router.Argument) bool { return !a.Known })
}

// mayRepeatFor reports whether the arguments fit p, and give the same values each time.
func (c *executeCommand) mayRepeatFor(p *prepared) bool {
	return c.isConstant() && len(c.arguments()) == max(p.template.Params, len(p.types)/4)
}

// renamed returns the command for another prepared statement, and the way back to the client's text.
func (c *executeCommand) renamed(name string, before *lane.FilledText) (string, lane.FilledText) {
	span, quoted := c.template.Utility.Prepare.NameSpan, topology.Identifier(name)
	change := router.Insertion{At: span.Start, Grown: len(quoted) - utf8.RuneCountInString(c.sql[span.Start:span.End])}
	return c.sql[:span.Start] + quoted + c.sql[span.End:], lane.FilledText{SQL: c.sql, Inserted: []router.Insertion{change}, Before: before}
}

// sendExecute prepares text on a shard, and sends the shard the client's EXECUTE.
func (s *runner) sendExecute(ctx context.Context, r *request, shard topology.ShardID, text string) error {
	if use := cmp.Or(r.template.Effects.Time, r.command.template.Effects.Time); use != nil { // the prepared text may need the time
		if err := s.branches.Clock.ClaimAndShare(ctx, use, []topology.ShardID{shard}); err != nil {
			return err
		}
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return err
	}
	name, err := b.PrepareOn(s.statementFor(r.prepared, text))
	if err != nil {
		return err
	}
	defer func(outer lane.FilledText) { s.stmt.Filled = outer }(s.stmt.Filled)
	text, s.stmt.Filled = r.command.renamed(name, s.stmt.Filled.OrNil())
	return s.dispatch.RunPlanOn(ctx, shard, r.template, text)
}
