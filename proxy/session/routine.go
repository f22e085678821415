package session

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/interpret"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// routine is the interpret.Session for one call that the proxy runs itself.
type routine struct {
	*runner
	ctx     context.Context
	cancels uint32 // presence.cancels when it began
	began   time.Time
	timeout time.Duration // statement_timeout, which a shard only applies to each statement of the routine
	mayEnd  bool
	styles  [][]string // the answer to execute.RoundTripSettings; nil: to be asked for
}

// runsScript reports whether the proxy runs the routine of a statement itself. err is the result of routing it.
func runsScript(t *router.Template, err error) bool {
	refused, _ := err.(*router.Error)
	return t.Kind == router.Script || t.Routing.OrScript && refused != nil && refused.Code == wire.CodeFeatureNotSupported
}

// runScript runs the routine of a statement: its statements one by one in one transaction, each as if the client had sent it. bound is nil in the simple protocol.
func (s *runner) runScript(ctx context.Context, sql string, bound *boundPortal) error {
	if s.depth >= depthMax {
		return wire.Errorf(wire.CodeStatementTooComplex, "stack depth limit exceeded").WithHint("At most %d routines that need several shards may call each other.", depthMax)
	}
	alone := !s.tx.Open && !s.extended // a pipeline ends its transaction at Sync
	r := &routine{runner: s, ctx: ctx, cancels: s.presence.cancels.Load(), began: time.Now(), mayEnd: !s.tx.Open}
	s.reads.now, s.reads.asked = topology.ReadMode{}, -1
	tag, err := r.call(strings.Clone(sql), bound)
	if e := new(wire.Error); errors.As(err, &e) {
		err = e
	} else if err == nil {
		s.parameters.announce()
	}
	if alone && err == nil {
		err = s.several.endImplicit(ctx)
	} else if alone && s.tx.Open {
		if failed := s.planner.reportError(err); failed != nil {
			return failed
		}
		if err = s.control.rollback(); err == nil {
			err = errSent
		}
	}
	return s.several.complete(tag, err)
}

// call runs the routine, and sends the client the rows of the statement.
func (r *routine) call(sql string, bound *boundPortal) (tag string, err error) {
	rows, err := r.Ask(execute.RoundTripSettings.SQL + ", (EXTRACT(epoch FROM pg_catalog.current_setting('statement_timeout')::pg_catalog.interval) * 1000)::pg_catalog.int8")
	if err != nil {
		return "", err
	}
	r.styles, r.timeout = rows, time.Duration(parseUint(rows[0][2]))*time.Millisecond
	if bound == nil {
		err = r.Parse(sql)
	} else {
		sql, err = r.withParameters(sql, bound)
	}
	if err != nil {
		return "", err
	}
	call, refused := router.CallIn(r.planner.adoptLatestMap(), r.parameters.env, sql, r.parameters.foreign)
	if refused != nil {
		return "", refused
	}
	answer, err := interpret.Run(r, call)
	if err == nil && answer != "" {
		tag, err = r.sendAnswer(answer, bound)
	}
	switch {
	case call.Routine.Signature == "":
		tag = "DO"
	case call.Routine.Procedure:
		tag = "CALL"
	}
	return tag, err
}

// withParameters returns the statement of a portal with the values of its parameters.
func (r *routine) withParameters(sql string, bound *boundPortal) (string, error) {
	var types []interpret.Column
	var values []string
	err := r.describe(bound.statement, func(l *lane) (err error) {
		oids := slices.Clone(l.params)
		var fields []wire.Field
		var list []string
		for i := range len(oids) / 4 {
			fields = append(fields, wire.Field{Type: binary.BigEndian.Uint32(oids[4*i:])})
			list = append(list, "$"+strconv.Itoa(i+1)+", pg_catalog.num_nulls($"+strconv.Itoa(i+1)+")")
		}
		if err := r.checkRoundTrips(fields); err != nil {
			return err
		}
		if types, err = r.columns(l, fields); err != nil {
			return err
		}
		results, _ := bound.message.ResultFormats()
		bind := slices.Concat(bound.message.Rest[:len(bound.message.Rest)-len(results)], []byte{0, 0})
		r.answers.ask(l, &backend.Statement{SQL: "SELECT " + strings.Join(list, ", "), Types: oids}, bind)
		err = r.answers.receive(l)
		for pair := range slices.Chunk(l.lastRow(), 2) {
			if values = append(values, pair[0]); pair[1] != "0" {
				values[len(values)-1] = interpret.Null
			}
		}
		return err
	})
	if err != nil || values == nil {
		return sql, err
	}
	return interpret.WithParameters(sql, types, values)
}

// sendAnswer sends the rows of a query that uses no table, in the formats that the client has asked for.
func (r *routine) sendAnswer(sql string, bound *boundPortal) (tag string, err error) {
	var rows []byte
	extended := r.extended
	a, err := r.answerOf(func() error {
		given := r.client.Given()
		err := r.runAnswer(sql, bound)
		eachMessage(r.client.Append()[max(given-r.client.BytesWritten, 0):], func(m []byte) {
			if m[0] == 'D' || m[0] == 'T' && !extended {
				rows = append(rows, m...)
			}
		})
		return err
	})
	if e, ok := err.(*wire.Error); ok {
		e.Position = 0
	} else if err == nil {
		r.client.Write(rows)
	}
	return a.tag, err
}

func (r *routine) runAnswer(sql string, bound *boundPortal) error {
	if bound == nil {
		return r.runText(r.ctx, sql)
	}
	r.stmt.next()
	t, err := r.planner.template(r.ctx, sql)
	if err != nil {
		return err
	} else if t.Kind != router.Any {
		return wire.Errorf(wire.CodeFeatureNotSupported, "this statement does more than call a routine that needs several shards").WithHint("Call it in a statement of its own.")
	}
	shards, err := r.planner.destination(t, sql)
	if err != nil {
		return err
	}
	results, _ := bound.message.ResultFormats()
	own := &boundPortal{statement: &backend.Statement{SQL: sql}, shards: slices.Clone(shards)}
	if own.message, err = wire.ParseBind(append(make([]byte, 6), results...)); err != nil { // no names, formats or parameters
		return wire.AsProtocol(err)
	}
	r.residue.executes(t, sql)
	if err := r.several.endOwn(r.ctx, r.runSeveral(r.ctx, t, own.shards, sql, own)); err != nil {
		return err
	}
	return r.afterwards(r.ctx, t, own.shards)
}

// step is answerOf, unless the call has been canceled.
func (r *routine) step(run func() error) (asideAnswer, error) {
	return r.answerOf(func() error {
		switch {
		case r.presence.cancels.Load() != r.cancels, r.ctx.Err() != nil:
			return backend.ErrCanceled
		case r.timeout > 0 && time.Since(r.began) > r.timeout:
			return wire.Errorf(wire.CodeQueryCanceled, "canceling statement due to statement timeout")
		}
		return run()
	})
}

// Run implements interpret.Session.
func (r *routine) Run(sql string, typed bool) (*interpret.Result, error) {
	result := &interpret.Result{}
	a, err := r.step(func() error { return r.runText(r.ctx, sql) })
	if err != nil {
		return nil, err
	}
	if a.tag == "SET" || a.tag == "RESET" || strings.Contains(sql, "set_config") {
		r.styles = nil
	}
	if err := r.checkRoundTrips(a.fields); err != nil {
		return nil, err
	}
	if _, result.Count, _ = wire.SplitTag(a.tag); a.fields == nil {
		return result, nil
	}
	if t, err := r.template(sql); err == nil && r.parameters.modes().isolation == readCommitted {
		result.Snapshot = len(t.Tables) > 0 || t.Kind == router.Script
	}
	result.Rows, result.Columns = a.rows, []interpret.Column{}
	for i := 0; typed && i < len(a.fields); i++ {
		known, ok := r.cluster.Types.Load(a.fields[i].Type)
		if !ok { // each shard may have another OID for the type
			return result, r.describe(&backend.Statement{SQL: sql}, func(l *lane) error {
				fields, err := wire.RowDescription(l.described[5:])
				if err == nil {
					result.Columns, err = r.columns(l, fields)
				}
				return err
			})
		}
		result.Columns = append(result.Columns, interpret.Column{Name: a.fields[i].Name, Type: known.(typeInfo).name})
	}
	return result, nil
}

// checkRoundTrips refuses values that would change while a variable keeps them as text.
func (r *routine) checkRoundTrips(fields []wire.Field) (err error) {
	types := wire.TypesOfFields(fields)
	if len(types) == 0 || execute.ReadsBack(types, false) {
		return nil
	}
	if r.styles == nil {
		if r.styles, err = r.Ask(execute.RoundTripSettings.SQL); err != nil {
			return err
		}
	}
	return execute.CheckRoundTrips(r.styles, types)
}

func (r *routine) template(sql string) (*router.Template, error) {
	return r.cluster.Router.Template(r.planner.adoptLatestMap(), r.parameters.env, sql, new(router.Scratch))
}

func (r *routine) columns(l *lane, fields []wire.Field) ([]interpret.Column, error) {
	types, err := r.answers.typesNamed(l, wire.TypesOfFields(fields))
	columns := make([]interpret.Column, len(fields))
	for i, f := range fields {
		columns[i] = interpret.Column{Name: f.Name, Type: types[f.Type].name}
	}
	return columns, err
}

// describe has a shard describe a statement, and then calls use with its lane.
func (r *routine) describe(st *backend.Statement, use func(*lane) error) error {
	_, err := r.step(func() error {
		t, err := r.template(st.SQL)
		if err != nil {
			return err
		}
		l, err := r.backends.lane(r.ctx, r.backends.anyShardFor(t))
		if err != nil {
			return err
		}
		r.stmt.begin()
		r.answers.askDescription(l, &backend.Statement{SQL: st.SQL, Types: wire.Portable(typesFor(st, parseHidden))}, parseProbe)
		if err = r.answers.receive(l); err == nil {
			err = use(l)
		}
		l.sync()
		if failed := r.answers.receive(l); err == nil {
			err = failed
		}
		return err
	})
	return err
}

// Parse implements interpret.Session.
func (r *routine) Parse(sql string) error {
	return r.describe(&backend.Statement{SQL: sql}, func(*lane) error { return nil })
}

// Ask implements interpret.Session.
func (r *routine) Ask(sql string) (rows [][]string, err error) {
	_, err = r.step(func() error {
		rows, err = r.sequences.askOn(r.ctx, r.backends.anyShard(), sql)
		return err
	})
	return rows, err
}

// MayHaveColumn implements interpret.Session.
func (r *routine) MayHaveColumn(relation topology.TableName, name string) bool {
	return router.MayHaveColumn(r.planner.adoptLatestMap(), r.parameters.env, relation, name)
}

// End implements interpret.Session.
func (r *routine) End(commit bool) error {
	if r.depth > 0 {
		return wire.Errorf(wire.CodeFeatureNotSupported, "a procedure that needs several shards cannot end the transaction within another routine").WithHint("CALL it by itself.")
	}
	if !r.mayEnd {
		return interpret.ErrCannotEnd()
	}
	if r.rerun.barred = true; commit {
		return r.several.endImplicit(r.ctx)
	}
	return r.control.rollback()
}
