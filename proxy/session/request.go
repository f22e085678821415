package session

import (
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// request is one execution of a planned statement. Each entry point builds one: Query, Bind, SQL EXECUTE, COPY of a query, a routine, and a trigger.
type request struct {
	template *router.Template
	sql      string
	literals []router.Literal // of sql
	filled   *lane.FilledText // how sql was made of the client's text
	prepared *prepared        // nil if the client has sent the text

	params  router.ParamSource // nil without parameters
	bound   *dispatch.Bound    // set if shards get the parameters by Bind
	command *executeCommand    // set if shards get them by SQL EXECUTE

	// The rows go to the client as a whole answer, unless one of these is set.
	copy *copyCommand
	open *openPortal

	// It is a deferred statement of a trigger, whose rows nobody gets. It belongs to the attempt of the statement that has fired it:
	// the two are undone together, and the plan of that statement covers the state that the trigger may leave.
	deferred bool
}

// openPortal is a portal of the client that the statement may leave open.
type openPortal struct {
	at *portal
	execute.Portal
}

// route says where a request runs.
type route struct {
	shards      []topology.ShardID
	interpreted bool // the proxy runs its routine; the one shard only describes the statement
	recalled    bool // the one shard is a remembered one, and the statement needs a savepoint: see runner.recall
}

// textRequest returns the request for the text that was planned last.
func (s *runner) textRequest(t *router.Template, sql string) request {
	return request{template: t, sql: sql, literals: s.stmt.Scratch.Literals, filled: &s.stmt.Filled}
}

// request returns the request for a prepared statement whose template is current.
func (p *prepared) request(params router.ParamSource) request {
	return request{template: p.template, sql: p.sql, literals: p.literals, filled: &p.filled, prepared: p, params: params}
}

// bindTo has the shards get the parameters by Bind.
func (r *request) bindTo(bound *dispatch.Bound) {
	r.bound, r.params, r.command = bound, &bound.Message, nil
}

// lacksParameter reports whether the router has asked for a parameter that the client has not given.
func (r *request) lacksParameter() bool {
	if b, ok := r.params.(*wire.Bind); ok {
		return b.ParamMissing
	}
	return r.command != nil && r.command.lacking
}

// mayRecall reports whether the request can be sent behind a savepoint in one write, and its parameters have all arrived.
func (r *request) mayRecall() bool {
	b, binds := r.params.(*wire.Bind)
	return r.command == nil && r.copy == nil && !(binds && b.Missed)
}

func (r *request) routed(to route) dispatch.Routed {
	return dispatch.Routed{Template: r.template, SQL: r.sql, Shards: to.shards, Bound: r.bound}
}
