package session

import (
	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/constraints"
	"shardproxy/proxy/copier"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/locate"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/quota"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/sequence"
	"shardproxy/proxy/settings"
	"shardproxy/proxy/transaction"
)

// core has all parts of a session. A part of another package uses only the parts before it.
type core struct {
	sessions    *Sessions
	cluster     *cluster.Cluster
	client      *clients.Client
	out         *output.Output
	round       *attempt.Round
	stmt        *attempt.Statement
	params      *parameters.Parameters
	quota       *quota.Quota
	reads       *replicas.Reads
	branches    *branch.Set
	tx          *branch.Transaction
	fanout      *fanout.Sender
	settings    *settings.Keeper
	numbers     *sequence.Numbers
	locate      *locate.Locator
	constraints *constraints.Settler
	dispatch    *dispatch.Dispatcher
	copier      *copier.Copier

	names     *names
	answers   *answers
	rounds    *rounds
	sequences *sequences
	runner    *runner
	pipeline  *pipeline
}

// newSession connects the parts of a session. The last argument of a constructor is the only way from that part to a later one.
func newSession(sessions *Sessions, client *clients.Client) *clientSession {
	s := &core{sessions: sessions, cluster: client.Cluster, client: client, out: &client.Out}
	s.names, s.answers, s.rounds = &names{core: s}, &answers{core: s}, &rounds{core: s}
	s.sequences, s.runner, s.pipeline = &sequences{core: s}, &runner{core: s}, &pipeline{core: s}

	block := new(transaction.Block)
	s.round = attempt.NewRound(client, block)
	s.stmt = attempt.NewStatement(client, s.round)
	s.params = parameters.New(client, block, s.round, s.stmt)
	s.quota = quota.New(client, s.stmt, s.params)
	s.reads = replicas.New(client, block, s.round, s.stmt, s.params, s.quota)
	s.branches = branch.NewSet(client, block, s.round, s.stmt, s.params, s.quota, s.reads, observer{s})
	s.tx = s.branches.Tx
	s.fanout = fanout.New(client, s.round, s.stmt, s.params, s.branches)
	s.settings = settings.New(client, s.round, s.params, s.reads, s.branches, s.fanout)
	s.numbers = new(sequence.For(s.sequences))
	s.locate = locate.New(client, s.stmt, s.params, s.reads, s.branches, s.fanout, s.numbers, func() locate.Constraints { return s.constraints })
	s.constraints = constraints.New(client, s.round, s.stmt, s.params, s.branches, s.fanout, s.settings, s.locate, s.runner.runDeferredText)
	s.dispatch = dispatch.New(
		client, s.round, s.stmt, s.params, s.quota, s.reads, s.branches, s.fanout, s.settings, s.numbers, s.locate, s.constraints, s.runner,
	)
	s.copier = copier.New(client, s.stmt, s.params, s.quota, s.reads, s.branches, s.fanout, s.numbers, s.locate, s.constraints, s.dispatch, s.runner.Draw)
	return &clientSession{s}
}
