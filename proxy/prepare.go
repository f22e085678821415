package proxy

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// plan plans the text of a Parse message, which must have one statement or none.
func (s *runner) plan(ctx context.Context, sql string) (*router.Template, error) {
	if !single(sql) {
		s.Planner.Spans = sqltext.Split(sql, s.Parameters.Env.StdStrings, s.Planner.Spans[:0])
		switch len(s.Planner.Spans) {
		case 0:
			s.Stmt.Snap = s.Planner.AdoptLatestMap()
			s.Planner.Scratch.Literals = s.Planner.Scratch.Literals[:0]
			return session.EmptyStatement, nil
		case 1:
		default:
			return nil, wire.Errorf(wire.CodeSyntaxError, "cannot insert multiple commands into a prepared statement")
		}
	}
	return s.Planner.Template(ctx, sql)
}

// currentTemplate gives the template of a prepared statement by the newest map, and plans it again if necessary.
func (s *runner) currentTemplate(ctx context.Context, p *session.Prepared) (*router.Template, error) {
	if _, err := s.Residue.Follow(p.Template); err != nil {
		return nil, err
	}
	if p.Snap == s.Planner.AdoptLatestMap() && p.Env == s.Parameters.Env {
		s.Residue.Expect(p.Template)
		s.Stmt.Snap = p.Snap
		return p.Template, nil
	}
	t, err := s.plan(ctx, p.SQL)
	if err == nil && t.Refusal.Looks != nil { // it was prepared before the shards had the views
		t, p.SQL, err = s.Planner.Introspect(ctx, t.Refusal.Looks, p.SQL)
		p.Filled = s.Stmt.Filled
		if p.Statement.Name == "" {
			p.Statement = &backend.Statement{SQL: p.SQL, Types: p.Types}
		} else {
			p.Statement = s.Temporary.Statement(p.SQL, p.Types, t)
		}
	}
	if err != nil {
		return nil, err
	}
	if t.Kind == router.Reject && t.Refusal.Reason != nil {
		return nil, t.Refusal.Reason
	}
	if p.Statement.Name != "" && t.Traits.Temporary != p.Template.Traits.Temporary { // a temporary table hides another one, or no longer
		p.Statement = s.Temporary.Statement(p.SQL, p.Types, t)
	}
	p.Template, p.Snap, p.Env = t, s.Stmt.Snap, s.Parameters.Env
	p.Literals = append(p.Literals[:0], s.Planner.Scratch.Literals...)
	return t, nil
}

// prepareSQL runs SQL PREPARE. As in PostgreSQL, the extended protocol knows the statement by the same name.
func (s *runner) prepareSQL(ctx context.Context, t *router.Template, sql string) error {
	if s.Names.Prepared[t.Utility.Prepare.Name] != nil {
		return wire.Errorf(wire.CodeDuplicateStatement, "prepared statement \"%s\" already exists", t.Utility.Prepare.Name)
	}
	if len(s.Names.Prepared) >= s.Cluster.Live().PreparedStatements {
		return wire.Errorf(wire.CodeProgramLimitExceeded, "more than %d prepared statements in one session", s.Cluster.Live().PreparedStatements)
	}
	p := &session.Prepared{Made: time.Now().UnixNano(), Command: strings.Clone(s.Stmt.Filled.ClientText(sql))}
	types, err := s.typeOIDs(ctx, t.Utility.Prepare.Types)
	if err != nil {
		return err
	}
	m := wire.Parse{SQL: strings.Clone(sql[t.Utility.Prepare.Body.Start:t.Utility.Prepare.Body.End]), Types: types}
	inner, err := s.Planner.Template(ctx, m.SQL)
	if err == nil && inner.Refusal.Draws != nil {
		if p.Drawn, p.Filled, err = prepareDrawn(&m, inner, nil); err == nil {
			inner, err = s.Planner.Template(ctx, m.SQL)
		}
	}
	if err != nil {
		return p.Within(sql[:t.Utility.Prepare.Body.Start], err)
	}
	if inner.Kind == router.Reject && inner.Refusal.Reason != nil {
		return inner.Refusal.Reason
	}
	p.SQL, p.Types, p.Template, p.Literals, p.Snap, p.Env = m.SQL, m.Types, inner, slices.Clone(s.Planner.Scratch.Literals), s.Stmt.Snap, s.Parameters.Env
	p.Statement = s.Temporary.Statement(p.SQL, p.Types, inner)
	l, err := s.Backends.Lane(ctx, s.Backends.AnyShardFor(inner))
	if err != nil {
		return err
	}
	s.Answers.SendParse(l, p.Statement, session.ParseProbe)
	err = s.Answers.Receive(l)
	err = p.Within(sql[:t.Utility.Prepare.Body.Start], err)
	l.Sync()
	if e := s.Answers.Receive(l); err == nil {
		err = e
	}
	if err != nil {
		return err
	}
	if s.Names.Prepared == nil {
		s.Names.Prepared = make(map[string]*session.Prepared)
	}
	s.Names.Prepared[t.Utility.Prepare.Name] = p
	s.Rerun.Names = append(s.Rerun.Names, t.Utility.Prepare.Name)
	s.Complete("PREPARE")
	return nil
}

// typeOIDs asks a shard for the OIDs of the type names in PREPARE. The result has 4 bytes for each.
func (s *runner) typeOIDs(ctx context.Context, names []string) ([]byte, error) {
	if len(names) == 0 {
		return nil, nil
	}
	l, err := s.Backends.Lane(ctx, s.Backends.AnyShard())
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
	l.Rows = nil
	l.Query(sql.String(), session.QueryHidden)
	if err := s.Answers.Receive(l); err != nil {
		return nil, err
	}
	var types []byte
	for i, row := range l.Rows {
		oid := session.ParseUint(row[0])
		if oid == 0 {
			return nil, wire.Errorf(wire.CodeUndefinedObject, "type \"%s\" does not exist", names[i])
		}
		types = binary.BigEndian.AppendUint32(types, uint32(oid))
	}
	return types, nil
}

// deallocate runs DEALLOCATE. Backends keep the statement, because other sessions may use it.
func (s *runner) deallocate(t *router.Template) error {
	s.Rerun.Barred = true
	if t.Utility.Name == "" {
		clear(s.Names.Prepared)
		s.Complete("DEALLOCATE ALL")
		return nil
	}
	if s.Names.Prepared[t.Utility.Name] == nil {
		return wire.Errorf(wire.CodeInvalidStatementName, "prepared statement \"%s\" does not exist", t.Utility.Name)
	}
	delete(s.Names.Prepared, t.Utility.Name)
	s.Complete("DEALLOCATE")
	return nil
}

// ensurePrepared makes sure that a backend has a prepared statement.
func (s *runner) ensurePrepared(l *session.Lane, st *backend.Statement) error {
	if l.Conn.Has(st) {
		l.Latest = st
		return nil
	}
	s.Answers.SendParse(l, st, session.ParseHidden)
	l.Sync()
	return s.Answers.Receive(l)
}

// replacePrepared prepares a statement on a backend in place of an earlier one with the same name.
func (s *runner) replacePrepared(l *session.Lane, st *backend.Statement) error {
	l.Send(func(dst []byte) []byte {
		dst = wire.AppendClose(dst, 'S', st.Name)
		return wire.AppendParse(dst, st.Name, st.SQL, st.Types)
	})
	l.Await(session.ClosePortal)
	l.Await(session.ParseHidden)
	l.Parsing = append(l.Parsing, st)
	l.Sync()
	return s.Answers.Receive(l)
}

// ownedStatement is the name of a prepared statement that leaves out rows which another shard owns. Its text is valid
// for one map only, so each EXECUTE prepares it again.
const ownedStatement = "shardproxy-owned"
