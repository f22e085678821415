package attempt

import (
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/topology"
)

// Statement is what the session knows of the current statement. A nested statement has its own.
type Statement struct {
	cluster *cluster.Cluster
	out     *output.Output
	client  *clients.Client
	round   *Round

	Extended bool           // it has arrived by the extended protocol
	Nesting  int            // within how many statements it runs: see Nest
	Scratch  router.Scratch // of the text that was planned last

	History History // outlasts the attempts

	// These fields belong to one attempt: see NextAttempt.
	Attempt Attempt
	Snap    *topology.Snapshot // the map that the statement is planned with
	Filled  lane.FilledText    // how its text was made of the client's, if it was
	Args    router.Args
	Entries router.Entries     // what the map cannot tell: see locate.Locator.LookUp
	Shards  []topology.ShardID // where it runs
	Tables  []*topology.Table  // the tables that it uses, if it runs on several shards or reports
}

// NewStatement returns the Statement of a session.
func NewStatement(client *clients.Client, round *Round) *Statement {
	return &Statement{cluster: client.Cluster, out: &client.Out, client: client, round: round}
}

// Nest begins a statement that runs within the current one, with an attempt of its own. end returns to the outer statement.
func (s *Statement) Nest() (end func()) {
	outer := *s
	s.Extended, s.Nesting, s.Scratch, s.Args, s.Shards = false, s.Nesting+1, router.Scratch{}, router.Args{}, nil
	s.ForgetHistory()
	s.NextAttempt()
	s.BeginAnswer()
	return func() { *s = outer }
}

// ForgetHistory comes before the first attempt of a statement.
func (s *Statement) ForgetHistory() { s.History = History{} }

// CarryEntries sets the entries, and keeps them for the next attempt.
func (s *Statement) CarryEntries(entries router.Entries) {
	s.Entries, s.History.LookedUp = entries, true
}

// NextAttempt forgets the last attempt. The map stays until the statement is planned.
func (s *Statement) NextAttempt() {
	if !s.History.LookedUp {
		s.Entries = router.Entries{}
	}
	s.History.LookedUp = false
	s.Args.Keys.Reset()
	s.Args, s.Shards, s.Tables = router.Args{Keys: s.Args.Keys}, s.Shards[:0], nil
	s.Attempt = Attempt{Start: s.Attempt.Start}
	s.Filled = lane.FilledText{}
}

// HasCopies reports whether a shard may have copies of rows that count on another one.
func (s *Statement) HasCopies(shard topology.ShardID) bool {
	return len(s.Snap.ForeignOf(s.cluster.Snapshot(), shard)) > 0
}
