package clients

import (
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/tracing"
)

// visitsKept bounds the list that a session keeps between rounds.
const visitsKept = 64

// visit is the work of the current round on one shard.
type visit struct {
	stats  *cluster.ShardStats
	traced *tracing.Visit // nil unless the round is traced
}

// Visitor is a backend as the statistics know it.
type Visitor struct {
	Stats *cluster.ShardStats
	at    int // in Client.visits, unless that has been emptied since
}

// visit returns the round's visit to the shard of a branch, and begins one if there is none.
func (c *Client) visit(by *Visitor) *visit {
	if by.at >= len(c.visits) || c.visits[by.at].stats != by.Stats {
		if by.at = slices.IndexFunc(c.visits, func(v visit) bool { return v.stats == by.Stats }); by.at < 0 {
			by.at, c.visits = len(c.visits), append(c.visits, visit{stats: by.Stats})
		}
	}
	return &c.visits[by.at]
}

// CountFault counts an error on the shard of a branch.
func (c *Client) CountFault(by *Visitor, cause cluster.Fault, code string) {
	by.Stats.Errors[cause].Add(1)
	if c.trace.round != nil {
		c.traceVisit(by).Code = code
	}
}

// CountError counts an error that the client is sent.
func (c *Client) CountError(code string) {
	c.Cluster.Stats.Failed(code)
	if r := c.trace.round; r != nil && r.Code == "" {
		r.Code = code
	}
}

// countRound counts the round that has ended for the shards that it has used, and ends its trace.
func (c *Client) countRound(took time.Duration) {
	if c.trace.round != nil {
		c.endTrace(c.Asked.Add(took))
	}
	if len(c.visits) == 1 {
		c.visits[0].stats.Alone.Observe(took)
		return
	}
	for _, v := range c.visits {
		v.stats.Shared.Add(1)
	}
	if cap(c.visits) > visitsKept {
		c.visits = nil
	}
}

// NoteSending notes that a backend is about to get messages.
func (c *Client) NoteSending(by *Visitor, to *backend.Pool, replica bool) {
	if c.visit(by); c.trace.round != nil {
		v := c.traceVisit(by)
		v.Address, v.Replica = to.Key().Address, replica
	}
}

// NoteAnswered notes that a backend has answered.
func (c *Client) NoteAnswered(by *Visitor) {
	if c.trace.round != nil {
		c.traceVisit(by)
	}
}
