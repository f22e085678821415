package session

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/interpret"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/router/txtime"
	"shardproxy/wire"
)

// routine is the interpret.Session for one call that the proxy runs itself.
type routine struct {
	*runner
	ctx     context.Context
	cancels uint32 // clients.Client.CancelCount when it began
	began   time.Time
	called  string        // statement_timestamp(), as txtime.Query gives it
	timeout time.Duration // statement_timeout, which a shard only applies to each statement of the routine

	mayEnd       bool // it may end the transaction
	calleeMayEnd bool // and so may the routine of its current statement
	definer      definer
	changes      *int             // see interpret.Session; shared with the routines that it calls
	loops        *interpret.Loops // likewise
}

// callerKey is the key by which the context of a routine's statements has that routine.
type callerKey struct{}

func (s *runner) newRoutine(ctx context.Context) *routine {
	r := &routine{runner: s, cancels: s.client.CancelCount(), began: time.Now(), changes: new(int), loops: new(interpret.Loops)}
	r.mayEnd = !s.tx.Open || s.stmt.Extended && s.tx.Implicit
	if caller, ok := ctx.Value(callerKey{}).(*routine); ok {
		r.began, r.called, r.loops = caller.began, caller.called, caller.loops
		r.mayEnd, r.definer, r.changes = caller.calleeMayEnd, caller.definer, caller.changes
	}
	r.ctx = context.WithValue(ctx, callerKey{}, r)
	return r
}

// runScript runs the routine of a statement: its statements one by one in one transaction, each as if the client had sent it.
// bound is nil in the simple protocol.
func (s *runner) runScript(ctx context.Context, sql string, bound *dispatch.Bound) error {
	if s.stmt.Nesting >= depthMax {
		return wire.Errorf(wire.CodeStatementTooComplex, "stack depth limit exceeded").
			WithHint("At most %d routines that need several shards may call each other.", depthMax)
	}
	alone := !s.tx.Open && !s.stmt.Extended // a pipeline ends its transaction at Sync
	r := s.newRoutine(ctx)
	s.reads.StayOnPrimaries()
	tag, err := r.call(strings.Clone(sql), bound)
	if e := new(wire.Error); errors.As(err, &e) {
		err = e
	} else if err == nil {
		s.params.Announce()
	}
	if alone && err == nil {
		err = s.constraints.FinishImplicit(ctx)
	} else if alone && s.tx.Open {
		if failed := s.fanout.ReportError(err); failed != nil {
			return failed
		}
		if err = s.tx.Rollback(); err == nil {
			err = lane.ErrSent
		}
	}
	if stale, ok := err.(*attempt.StaleError); ok { // a routine never runs again
		err = stale.ForClient(true)
	} else if refused, ok := err.(*router.Error); ok {
		err = attempt.Refusal(refused)
	}
	return s.fanout.Complete(tag, err)
}

// call runs the routine, and sends the client the rows of the statement.
func (r *routine) call(sql string, bound *dispatch.Bound) (tag string, err error) {
	const timeout = "(EXTRACT(epoch FROM pg_catalog.current_setting('statement_timeout')::pg_catalog.interval) * 1000)::pg_catalog.int8"
	first := !r.tx.Open
	rows, err := r.Ask(r.AnyShard(), txtime.Query+", "+timeout)
	if err != nil {
		return "", err
	}
	if r.called, r.timeout = cmp.Or(r.called, rows[0][1]), time.Duration(backend.ParseUint(rows[0][2]))*time.Millisecond; first {
		r.called = rows[0][0] // the first statement has the time of its transaction
	}
	var head []byte
	if bound == nil {
		err = r.describe(&backend.Statement{SQL: sql}, func(b *branch.Branch) error {
			head = b.Described
			return nil
		})
	} else {
		sql, err = r.withParameters(sql, bound)
	}
	if err != nil {
		return "", err
	}
	call, refused := router.CallIn(r.branches.Map.AdoptLatest(), r.params.Env, sql, r.params.Foreign)
	if refused != nil {
		return "", refused
	}
	answer, err := interpret.Run(r, call)
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Where != "" && !r.stmt.Extended && !call.Routine.Procedure && !r.Caused(e) {
		r.out.Write(head) // PostgreSQL describes the result before the body runs
	}
	if err == nil && answer != "" {
		if answer, err = r.withinDefiner(emptyStatement, answer); err == nil {
			tag, err = r.sendAnswer(answer, bound)
		}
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
func (r *routine) withParameters(sql string, bound *dispatch.Bound) (string, error) {
	var d interpret.Description
	var values []string
	err := r.describe(bound.Statement, func(b *branch.Branch) (err error) {
		oids := slices.Clone(b.Params)
		d.Shard = b.Shard
		var list []string
		for i := range len(oids) / 4 {
			d.Fields, d.Modifiers = append(d.Fields, wire.Field{Type: binary.BigEndian.Uint32(oids[4*i:])}), append(d.Modifiers, -1)
			list = append(list, "$"+strconv.Itoa(i+1)+", pg_catalog.num_nulls($"+strconv.Itoa(i+1)+")")
		}
		results, _ := bound.Message.ResultFormats()
		bind := slices.Concat(bound.Message.Rest[:len(bound.Message.Rest)-len(results)], []byte{0, 0})
		b.Ask(&backend.Statement{SQL: "SELECT " + strings.Join(list, ", "), Types: oids}, bind)
		err = b.Receive()
		for pair := range slices.Chunk(b.LastRow(), 2) {
			if values = append(values, pair[0]); pair[1] != "0" {
				values[len(values)-1] = interpret.Null
			}
		}
		return err
	})
	if err != nil || values == nil {
		return sql, err
	}
	return interpret.WithParameters(r, sql, d, values)
}

// sendAnswer sends the rows of a query that uses no table, in the formats that the client has asked for.
func (r *routine) sendAnswer(sql string, bound *dispatch.Bound) (tag string, err error) {
	answer, err := r.answerOf(func() error { return r.runAnswer(sql, bound) })
	if e, ok := err.(*wire.Error); ok {
		e.Position = 0
	}
	if !r.stmt.Extended {
		r.out.Write(answer.Only("T"))
	}
	r.out.Write(answer.Only("D"))
	return answer.Tag(), err
}

func (r *routine) runAnswer(sql string, bound *dispatch.Bound) error {
	if bound == nil {
		return r.runText(r.ctx, sql)
	}
	t, err := r.runner.template(r.ctx, sql)
	if err != nil {
		return err
	} else if t.Kind != router.Any {
		return wire.Errorf(wire.CodeFeatureNotSupported, "this statement does more than call a routine that needs several shards").
			WithHint("Call it in a statement of its own.")
	}
	results, _ := bound.Message.ResultFormats()
	own := &dispatch.Bound{Statement: &backend.Statement{SQL: sql}}
	if own.Message, err = wire.ParseBind(append(make([]byte, 6), results...)); err != nil { // no names, formats or parameters
		return wire.AsProtocol(err)
	}
	query := r.textRequest(t, sql)
	query.bindTo(own)
	return r.run(r.ctx, &query)
}

// interprets reports whether the proxy runs the routine of a statement itself. err is the result of routing it.
func (s *runner) interprets(t *router.Template, err error) bool {
	if t.Effects.Commits && t.Routing.OrScript { // a shard cannot end a transaction that the proxy holds for a pipeline or a calling routine
		if s.stmt.Nesting > 0 || s.stmt.Extended && (s.tx.Implicit || !s.tx.Open && s.tx.HasUnsynced()) {
			return true
		}
	}
	return t.PrefersScript() || t.NeedsScript(err)
}
