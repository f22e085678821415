package session

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// plan plans the text of a Parse message, which must have one statement or none.
func (s *runner) plan(ctx context.Context, sql string) (*router.Template, error) {
	if !single(sql) {
		s.spans = sqltext.Split(sql, s.params.Env.StdStrings, s.spans[:0])
		switch len(s.spans) {
		case 0:
			s.stmt.Snap = s.branches.Map.AdoptLatest()
			s.stmt.Scratch.Literals = s.stmt.Scratch.Literals[:0]
			return emptyStatement, nil
		case 1:
		default:
			return nil, wire.Errorf(wire.CodeSyntaxError, "cannot insert multiple commands into a prepared statement")
		}
	}
	return s.template(ctx, sql)
}

// currentTemplate gives the template of a prepared statement by the newest map, and plans it again if necessary.
func (s *runner) currentTemplate(ctx context.Context, p *prepared) (*router.Template, error) {
	if _, err := s.settings.Follow(p.template); err != nil {
		return nil, err
	}
	if p.snap == s.branches.Map.AdoptLatest() && p.env == s.params.Env {
		s.settings.Expect(p.template)
		s.stmt.Snap = p.snap
		return p.template, nil
	}
	t, err := s.plan(ctx, p.sql)
	if err == nil && t.Refusal.Looks != nil { // it was prepared before the shards had the views
		t, p.sql, err = s.introspect(ctx, t, p.sql)
		p.filled = s.stmt.Filled
		if p.statement.Name == "" {
			p.statement = &backend.Statement{SQL: p.sql, Types: p.types}
		} else {
			p.statement = s.internStatement(p.sql, p.types, t)
		}
	}
	if err != nil {
		return nil, err
	}
	if t.Kind == router.Reject && t.Refusal.Reason != nil {
		return nil, t.Refusal.Reason
	}
	if p.statement.Name != "" && t.Traits.Temporary != p.template.Traits.Temporary { // a temporary table hides another one, or no longer
		p.statement = s.internStatement(p.sql, p.types, t)
	}
	p.template, p.snap, p.env = t, s.stmt.Snap, s.params.Env
	p.literals = append(p.literals[:0], s.stmt.Scratch.Literals...)
	return t, nil
}

// prepareSQL runs SQL PREPARE. As in PostgreSQL, the extended protocol knows the statement by the same name.
func (s *runner) prepareSQL(ctx context.Context, t *router.Template, sql string) error {
	if s.names.prepared[t.Utility.Prepare.Name] != nil {
		return wire.Errorf(wire.CodeDuplicateStatement, "prepared statement \"%s\" already exists", t.Utility.Prepare.Name)
	}
	if len(s.names.prepared) >= s.cluster.Live().PreparedStatements {
		return wire.Errorf(wire.CodeProgramLimitExceeded, "more than %d prepared statements in one session", s.cluster.Live().PreparedStatements)
	}
	p := &prepared{made: time.Now().UnixNano(), command: strings.Clone(s.stmt.Filled.ClientText(sql))}
	types, err := s.typeOIDs(ctx, t.Utility.Prepare.Types, sql[t.Utility.Prepare.Body.Start:t.Utility.Prepare.Body.End])
	if err != nil {
		return err
	}
	m := wire.Parse{SQL: strings.Clone(sql[t.Utility.Prepare.Body.Start:t.Utility.Prepare.Body.End]), Types: types}
	inner, err := s.template(ctx, m.SQL)
	if err == nil && inner.Refusal.Draws != nil {
		if p.drawn, p.filled, err = prepareDrawn(&m, inner, nil); err == nil {
			inner, err = s.template(ctx, m.SQL)
		}
	}
	if err != nil {
		return p.within(sql[:t.Utility.Prepare.Body.Start], err)
	}
	if inner.Kind == router.Reject && inner.Refusal.Reason != nil {
		return inner.Refusal.Reason
	}
	p.sql, p.types, p.template, p.literals, p.snap, p.env = m.SQL, m.Types, inner, slices.Clone(s.stmt.Scratch.Literals), s.stmt.Snap, s.params.Env
	p.statement = s.internStatement(p.sql, p.types, inner)
	b, err := s.branches.Use(ctx, s.branches.Home.AnyShardFor(inner))
	if err != nil {
		return err
	}
	b.SendParse(p.statement, lane.ParseProbe)
	err = b.Receive()
	err = p.within(sql[:t.Utility.Prepare.Body.Start], err)
	b.Sync()
	if e := b.Receive(); err == nil {
		err = e
	}
	if err != nil {
		return err
	}
	if s.names.prepared == nil {
		s.names.prepared = make(map[string]*prepared)
	}
	s.names.prepared[t.Utility.Prepare.Name] = p
	s.rounds.saved.names = append(s.rounds.saved.names, t.Utility.Prepare.Name)
	s.out.Complete("PREPARE")
	return nil
}

// typeOIDs asks the shard that will parse body for the OIDs of the type names in PREPARE. The result has 4 bytes for each.
func (s *runner) typeOIDs(ctx context.Context, names []string, body string) ([]byte, error) {
	if len(names) == 0 {
		return nil, nil
	}
	shard := s.branches.Home.AnyShard()
	if inner, err := s.locate.PlanOnly(strings.Clone(body)); err == nil { // the caller reports an error
		shard = s.branches.Home.AnyShardFor(inner)
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return nil, err
	}
	var sql strings.Builder
	for i, n := range names {
		if i > 0 {
			sql.WriteString(" UNION ALL ")
		}
		sql.WriteString("SELECT pg_catalog.to_regtype(" + backend.Literal(n) + ")::pg_catalog.oid")
	}
	b.Rows = nil
	if err := b.QueryNow(sql.String()); err != nil {
		return nil, err
	}
	var types []byte
	for i, row := range b.Rows {
		oid := backend.ParseUint(row[0])
		if oid == 0 {
			return nil, wire.Errorf(wire.CodeUndefinedObject, "type \"%s\" does not exist", names[i])
		}
		types = binary.BigEndian.AppendUint32(types, uint32(oid))
	}
	return types, nil
}

// deallocate runs DEALLOCATE. Backends keep the statement, because other sessions may use it.
func (s *runner) deallocate(t *router.Template) error {
	s.round.Bar()
	if t.Utility.Name == "" {
		clear(s.names.prepared)
		s.out.Complete("DEALLOCATE ALL")
		return nil
	}
	if s.names.prepared[t.Utility.Name] == nil {
		return wire.Errorf(wire.CodeInvalidStatementName, "prepared statement \"%s\" does not exist", t.Utility.Name)
	}
	delete(s.names.prepared, t.Utility.Name)
	s.out.Complete("DEALLOCATE")
	return nil
}

// internStatement makes the prepared statement for a text with the plan t. Sessions share it unless it uses temporary objects: then the same text may mean
// other tables in another session.
func (s *runner) internStatement(sql string, types []byte, t *router.Template) *backend.Statement {
	if t.Traits.Temporary {
		return s.cluster.Statements.Own(sql, types)
	}
	sql = sqltext.WithoutCaller(sql, s.params.Env.StdStrings) // else each caller would prepare it anew on each backend
	return s.cluster.Statements.Intern(sql, types, s.stmt.Snap.Schema.Version, s.params.Reading)
}
