package session

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/interpret"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/sequence"
	"shardproxy/router"
	"shardproxy/router/txtime"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file has the methods by which a routine implements interpret.Session.

// step is answerOf, unless the call has been canceled.
func (r *routine) step(run func() error) (output.Messages, error) {
	return r.answerOf(func() error {
		switch {
		case r.client.CancelCount() != r.cancels, r.ctx.Err() != nil:
			return backend.ErrCanceled
		case r.timeout > 0 && time.Since(r.began) > r.timeout:
			return wire.Errorf(wire.CodeQueryCanceled, "canceling statement due to statement timeout")
		}
		return run()
	})
}

func (r *routine) template(sql string) (*router.Template, error) {
	return r.cluster.Router.Template(r.branches.Map.AdoptLatest(), r.params.Env, sql, new(router.Scratch))
}

func (r *routine) Run(sql string) (*interpret.Result, error) {
	var t *router.Template
	answer, err := r.step(func() (err error) {
		if t, err = r.template(sql); err != nil {
			return err
		}
		if sql, err = r.withinDefiner(t, sql); err != nil {
			return err
		}
		if t.Effects.Time != nil && t.Effects.Time.Statement && t.DDL == nil {
			sql, _ = router.NewTimeFiller(r.branches.Schema.Current(), r.params.Env, txtime.Times{Statement: r.called}).Fill(sql)
		}
		if changesMeaning(t) {
			defer func() { *r.changes++ }()
		}
		return r.runText(r.ctx, sql)
	})
	if err != nil {
		return nil, err
	}
	result := &interpret.Result{Written: sqlNames(t.Written), Rereads: sqlNames(t.Effects.Rereads)}
	if _, result.Count, _ = wire.SplitTag(answer.Tag()); answer.Has('T') {
		if result.Fields, err = wire.RowDescription(answer.Last('T')); err != nil {
			return nil, err
		}
		result.Snapshot = r.params.Modes().Isolation == parameters.ReadCommitted && (len(t.Tables) > 0 || t.Kind == router.Script)
		result.Acts = t.Kind != router.Script && (len(t.Written) > 0 || t.State.Pin || t.Effects.Notifies)
	}
	result.Rows, err = answer.Rows(sequence.Null)
	return result, err
}

func sqlNames(tables []*topology.Table) (names []string) {
	for _, table := range tables {
		names = append(names, table.SQL())
	}
	return names
}

// changesMeaning reports whether a statement may change the schema or a setting.
func changesMeaning(t *router.Template) bool {
	return t.DDL != nil || t.Traits.Schema || t.Kind == router.Set || t.State.AltersTemporary || t.State.CallsSetConfig() || t.State.Residue != nil ||
		len(t.Refusal.Unknown) > 0
}

func (r *routine) Changes() int { return *r.changes }

func (r *routine) Loops() *interpret.Loops { return r.loops }

func (r *routine) RunEnding(sql string) (*interpret.Result, error) {
	r.calleeMayEnd = r.mayEnd
	defer func() { r.calleeMayEnd = false }()
	return r.Run(sql)
}

func (r *routine) IsLocal(sql string) bool {
	t, err := r.template(sql)
	if err != nil || t.Kind != router.Any || len(t.Tables) > 0 || changesMeaning(t) || leavesState(t) || t.Refusal.Unbound != "" ||
		t.Traits.First || t.Traits.Single || t.Effects.Opaque || t.Effects.Notifies || t.Effects.Time != nil {
		return false
	}
	changed, err := r.withinDefiner(t, sql)
	return err == nil && changed == sql
}

// onBranch is step for SQL that the planner does not see.
func (r *routine) onBranch(shard func() topology.ShardID, use func(*branch.Branch) error) error {
	_, err := r.step(func() error {
		if _, err := r.settings.Follow(emptyStatement); err != nil {
			return err
		}
		b, err := r.branches.Use(r.ctx, shard())
		if err != nil {
			return err
		}
		r.runner.beginAttempt()
		if err = use(b); b.Synced || !b.InUse {
			return err
		}
		b.Sync() // after an error the shard would else ignore ROLLBACK TO
		return cmp.Or(err, b.Receive())
	})
	return err
}

// AnyShard prefers the shard that gives the transaction its time: a fragment may read the text "now" as a time.
func (r *routine) AnyShard() topology.ShardID {
	if source := r.branches.Clock.Source(); source != nil && r.branches.Temporaries.Holder() == nil {
		return source.Shard
	}
	return r.branches.Home.AnyShard()
}

func (r *routine) Ask(shard topology.ShardID, sql string) (rows [][]string, err error) {
	err = r.onBranch(func() topology.ShardID { return shard }, func(b *branch.Branch) error {
		rows, err = b.Run(sql)
		return err
	})
	return rows, err
}

func (r *routine) Compute(block string) (notices []*wire.Error, err error) {
	err = r.onBranch(r.AnyShard, func(b *branch.Branch) error {
		if strings.Contains(strings.ToLower(block), "'now'") {
			if err := r.branches.Clock.Share(r.ctx, &router.TimeUse{Transaction: true}, b.Shard, false); err != nil {
				return err
			}
			r.runner.beginAttempt()
		}
		var err error
		answer, whole := r.out.Collect(interpret.BytesMax, func() {
			err = b.RunNoticed(block)
		})
		if !whole {
			return interpret.ErrTooLarge()
		}
		for m := range answer.Only("N").All() {
			if notice, malformed := wire.DecodeError(m[5:]); malformed == nil {
				notices = append(notices, notice)
			}
		}
		if err == lane.ErrSent {
			r.out.Add(answer)
		}
		return err
	})
	return notices, err
}

func (r *routine) Notify(notice *wire.Error) {
	m := notice.Append(nil)
	m[0] = 'N'
	r.out.Add(m)
	if !r.out.Holding() {
		_ = r.out.Flush() // the next write reports a failure
	}
}

// describe has a shard describe a statement, and then calls use with its branch.
func (r *routine) describe(st *backend.Statement, use func(*branch.Branch) error) error {
	t, err := r.template(st.SQL)
	if err != nil {
		return err
	}
	return r.onBranch(func() topology.ShardID { return r.branches.Home.AnyShardFor(t) }, func(b *branch.Branch) error {
		b.AskDescription(&backend.Statement{SQL: st.SQL, Types: wire.Portable(lane.TypesFor(st, lane.ParseHidden))}, lane.ParseProbe)
		if err := b.Receive(); err != nil {
			return err
		}
		return use(b)
	})
}

func (r *routine) Describe(sql string) (d interpret.Description, err error) {
	err = r.describe(&backend.Statement{SQL: sql}, func(b *branch.Branch) error {
		if d.Shard = b.Shard; b.Described[0] != 'T' {
			return nil
		}
		d.Fields, err = wire.RowDescription(b.Described[5:])
		if err == nil {
			d.Modifiers = wire.TypeModifiers(b.Described[5:], d.Fields)
		}
		return err
	})
	return d, err
}

func (r *routine) MayHaveColumn(relation topology.TableName, name string) bool {
	return router.MayHaveColumn(r.branches.Map.AdoptLatest(), r.params.Env, relation, name)
}

func (r *routine) CheckText(oid uint32, dateStyle, floatDigits string) error {
	return execute.CheckRoundTrips([][]string{{dateStyle, floatDigits}}, []uint32{oid})
}

var (
	// provokedErrors are the SQLSTATEs and classes that a shard may report only because of the way in which the proxy uses it.
	provokedErrors = strings.Fields("08 22P05 25P02 3B 40 53 54 57 XX")
	// imitatedErrors are those that the proxy itself reports only where PostgreSQL would.
	imitatedErrors = strings.Fields("21 22 23 25001 25006 26 2B 34 3F 42")
)

func (r *routine) Caused(e *wire.Error) bool {
	among := func(codes []string) bool {
		return slices.ContainsFunc(codes, func(code string) bool { return strings.HasPrefix(e.Code, code) })
	}
	switch {
	case r.round.Code != "", e.Schema == fence.Schema, e.Schema == topology.IndexSchema:
		return true
	case e.Routine == "", strings.Contains(e.Where, "function "+fence.Schema):
		return !among(imitatedErrors) || e.Code == wire.CodeInsufficientPrivilege && e.Hint != ""
	}
	return e.Routine != interpret.RaiseRoutine && among(provokedErrors)
}

// definer is what a routine knows of the SECURITY DEFINER routines within which it runs.
type definer struct {
	within bool
	caller string // the parameter role as PostgreSQL would have it; "" while the proxy has not changed it
}

func (r *routine) AsDefiner(owner, caller string, run func() error) error {
	defer func(outer definer) { r.definer = outer }(r.definer)
	if r.definer.within = true; owner == "" {
		return run()
	}
	r.definer.caller = cmp.Or(r.definer.caller, caller)
	take := func(role string) error {
		*r.changes++
		_, err := r.step(func() error { return r.runText(r.ctx, "SET LOCAL ROLE "+topology.Identifier(role)) })
		return err
	}
	if err := take(owner); err != nil {
		return err
	}
	if err := run(); err != nil { // the rollback restores the role
		return err
	}
	return take(caller)
}

func (r *routine) withinDefiner(t *router.Template, sql string) (string, error) {
	if !r.definer.within {
		return sql, nil
	}
	sql, refused := router.WithinDefiner(r.branches.Map.AdoptLatest().Schema, r.params.Env, sql, r.definer.caller, t.Kind == router.Script)
	if refused != nil {
		return "", refused
	}
	return sql, nil
}

func (r *routine) End(commit bool) (err error) {
	if !r.mayEnd {
		return interpret.ErrCannotEnd()
	}
	*r.changes++
	r.round.Bar()
	r.tx.Implicit = r.tx.Open // within another routine, answerOf has made the transaction look like the client's
	if commit {
		err = r.constraints.FinishImplicit(r.ctx)
	} else {
		err = r.tx.Rollback()
	}
	if r.stmt.Nesting > 0 && !r.tx.Open {
		err = cmp.Or(err, r.tx.BeginImplicit())
		r.tx.Implicit = false
	}
	return err
}
