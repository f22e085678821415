package clients

import (
	"maps"
	"net"
	"slices"
	"time"

	"shardproxy/proxy/cluster"
)

// ClientInfo is one session as SHOW CLIENTS gives it.
type ClientInfo struct {
	ID          uint32
	User        string
	Database    string
	Application string
	State       string
	Keeps       string // why it keeps a backend after its transactions, "" if it does not
	Address     string
	Connected   time.Time
	Requested   time.Time // when its last statement came, or else when it connected
	TLS         bool
}

// Clients lists the sessions.
func (s *Registry) Clients() []ClientInfo {
	list := []ClientInfo{}
	add := func(id *identity, conn net.Conn, requested int64, state activity, keeps Kept) {
		info := ClientInfo{
			ID: id.Key.PID, User: id.User.Name, Database: s.cluster.Config.Database, Application: id.application, State: state.String(), Keeps: keeps.String(),
			Address: conn.RemoteAddr().String(), Connected: id.started, Requested: id.started, TLS: id.tls,
		}
		if requested != 0 {
			info.Requested = time.Unix(0, requested)
		}
		list = append(list, info)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.byPID {
		add(&c.identity, c.In.Conn(), c.requested.Load(), c.state(), Kept(c.keeps.Load()))
	}
	for _, cl := range s.resting {
		add(&cl.resting.identity, cl.resting.conn, cl.resting.requested, idle, 0)
	}
	return list
}

// Count is the number of a proxy's clients.
type Count struct {
	Clients int
	Resting int // clients without a session
	Awake   int // sessions that may not rest
	Waiting int // sessions that wait for something other than a backend, such as a map
}

// Count counts the clients.
func (s *Registry) Count() (n Count) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.Clients, n.Resting = s.countLocked(), len(s.resting)
	for _, c := range s.byPID {
		if !c.mayRest.Load() {
			n.Awake++
		}
		c.mu.Lock()
		if c.wake != nil {
			n.Waiting++
		}
		c.mu.Unlock()
	}
	return n
}

// FullestUser returns the use of max_connections by the user who is nearest to it.
func (s *Registry) FullestUser(live *cluster.Live) cluster.Usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	fullest := cluster.Usage{Setting: "users.max_connections"}
	for _, name := range slices.Sorted(maps.Keys(s.byUser)) {
		if u := live.Users[name]; u != nil {
			fullest.Raise(s.byUser[name], u.MaxConnections)
		}
	}
	return fullest
}
