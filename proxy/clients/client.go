package clients

import (
	"encoding/binary"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/output"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Client is a client that has logged in and does not rest. Only the task that runs its session may use it, except where a comment says otherwise.
type Client struct {
	identity
	presence

	Cluster *cluster.Cluster
	In      *wire.Stream // only for reading
	Out     output.Output

	Routes      *cluster.Routes // the map by which the session numbers the shards
	IgnoresHold bool            // a hold of that map has lasted too long: the current round runs although its keys are held
	MinMessages string          // the setting client_min_messages, in lower case

	round     atomic.Uint64 // number of rounds that have ended: ReadyForQuery messages sent to the client
	Asked     time.Time     // when the first message of the current round arrived; zero between rounds
	requested atomic.Int64  // the same in ns since 1970, for other goroutines: it stays between rounds
	visits    []visit       // the shards that the current round has used
	trace     trace

	registry *Registry
	socket   *wire.ClientConn // below TLS
	session  Session
}

// identity is what a session gets at its login.
type identity struct {
	ID          uint64
	User        *cluster.User
	Key         wire.CancelKey
	started     time.Time
	application string // application_name of the startup message
	Pooling     cluster.PoolMode
	tls         bool
	OffersTLS   bool
}

// New returns a client that no Registry knows yet.
func New(shared *cluster.Cluster, conn net.Conn, user *cluster.User) *Client {
	c := &Client{identity: identity{User: user, Pooling: user.Pooling}, In: wire.NewStream(conn)}
	c.Cluster, c.Out, c.Waiter.HungUp = shared, output.To(c.In), c.HungUp
	return c
}

// Round returns how many rounds have ended. A round is what the client sends until it gets ReadyForQuery.
func (c *Client) Round() uint64 { return c.round.Load() }

// BeginRound notes that the client has sent the first message of a round.
func (c *Client) BeginRound() {
	if c.Asked.IsZero() { // else the round runs again, or a Query ends a pipeline
		c.visits, c.trace = c.visits[:0], trace{}
	}
	c.Asked = time.Now()
	c.requested.Store(c.Asked.UnixNano())
}

// EndRound counts the round, and returns how long it took. timed is false if it had no BeginRound.
func (c *Client) EndRound(now time.Time) (took time.Duration, timed bool) {
	c.round.Add(1)
	c.Cluster.Stats.Queries.Add(1)
	if c.IgnoresHold = false; c.Asked.IsZero() {
		return 0, false
	}
	took = now.Sub(c.Asked)
	c.Cluster.Stats.Latency.Observe(took)
	c.countRound(took)
	c.Asked = time.Time{}
	return took, true
}

// SyncFollows reports whether the client's next message has arrived, and is Sync.
func (c *Client) SyncFollows() bool {
	rest := c.In.Unread()
	return len(rest) >= 5 && rest[0] == 'S'
}

// EndsRound reports whether no further statement of the client's pipeline follows: then the round is short, and can run again.
func (c *Client) EndsRound() bool {
	for rest := c.In.Unread(); len(rest) >= 5; {
		switch rest[0] {
		case 'S':
			return true
		case 'D', 'E':
		default:
			return false
		}
		size := 1 + int(binary.BigEndian.Uint32(rest[1:]))
		if size > len(rest) {
			return false
		}
		rest = rest[size:]
	}
	return false
}

// ShardName returns the name of a shard in the session's map.
func (c *Client) ShardName(id topology.ShardID) string { return c.Routes.Snap.Shards[id].Name }

// Logger makes a logger for each call: an idle session keeps none in memory.
func (c *Client) Logger() *slog.Logger {
	return c.Cluster.Config.Log.With("session", c.ID, "user", c.User.Name, "client", c.In.Conn().RemoteAddr().String())
}

// NextMessage takes the client's next message, type and length included, of up to limit bytes of body. An error is a
// *output.ClientError and ends the session.
func (c *Client) NextMessage(limit int) ([]byte, error) {
	m, err := c.In.Next(limit)
	if err != nil {
		return nil, &output.ClientError{Err: err}
	}
	return m, nil
}

// PeekMessage gives up to n bytes of the client's next message without taking them. An error ends the session.
func (c *Client) PeekMessage(n int) ([]byte, error) {
	m, err := c.In.Peek(n)
	if err != nil {
		return nil, &output.ClientError{Err: err}
	}
	return m, nil
}

// SkipMessage takes the client's next message and drops it. An error ends the session.
func (c *Client) SkipMessage() error {
	c.In.Skip(5)
	return c.SkipRest()
}

// SkipRest drops the rest of a client message whose beginning has been taken. An error ends the session.
func (c *Client) SkipRest() error {
	for {
		p, err := c.In.Chunk()
		if err != nil {
			return &output.ClientError{Err: err}
		}
		if p == nil {
			return nil
		}
	}
}

// SendError sends the client an ErrorResponse, and counts it.
func (c *Client) SendError(e *wire.Error) {
	c.CountError(e.Code)
	c.Out.SetAppended(e.Append(c.Out.Append()))
}

// SendNotice sends a NOTICE or WARNING of the proxy's own, if client_min_messages lets it pass.
func (c *Client) SendNotice(severity, code, message string) {
	if c.MinMessages == "error" || c.MinMessages == "warning" && severity == wire.SeverityNotice {
		return
	}
	e := &wire.Error{Severity: severity, Code: code, Message: message}
	c.Out.SetAppended(e.AppendNotice(c.Out.Append()))
}

// RouteTo gives the session's route to a shard.
func (c *Client) RouteTo(shard topology.ShardID) *cluster.Route { return c.Routes.ToShard(shard) }

// StampEpoch returns the epoch that is set on the session's backends. A statement that did not wait for the end of a hold keeps the epoch of the
// map with the hold, even if the next map arrives meanwhile.
func (c *Client) StampEpoch() topology.Epoch {
	if c.IgnoresHold {
		return c.Routes.Snap.Epoch
	}
	return c.Cluster.InForce.StampOf(c.Routes.Snap)
}
