package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"shardproxy/topology"

	"github.com/hashicorp/memberlist"
)

const (
	// DefaultPort is the port of a seed that names none.
	DefaultPort = 7946

	// nameMax bounds cluster name, node name and version: the metadata of a node, which holds all three, may take 512 bytes.
	nameMax = 64

	// packetMax is what fits one Ethernet frame with room for the headers of a tunnel.
	packetMax = 1400

	// PayloadMax is the size of the largest payload that Broadcast sends. With the header it fits into one packet.
	PayloadMax = 1024

	// fanout is how many peers get a new message at once from each proxy that gets it. With 4, that reaches all but
	// e⁻⁴ = 2 % of the peers. sendLoop reaches the rest.
	fanout = 4

	keysMax = 8 // a rotation needs two. If a packet has a wrong key, the proxy tries all of them
)

// Timing says how often peers talk. The zero value stands for LAN.
type Timing struct {
	Gossip       time.Duration // between two packets of pending news to random peers
	Probe        time.Duration // between two failure probes, and between two rounds of questions
	ProbeTimeout time.Duration // after this time without an answer, other peers probe in turn
	PushPull     time.Duration // between two full exchanges with a random peer
	Rejoin       time.Duration // between two attempts to reach seeds that are not members, and lost peers
	Stream       time.Duration // a TCP stream ends after this time without a byte
	Suspicion    int           // a suspect counts as dead after this number of probes, times log10 of the number of peers
}

// LAN suits proxies in one region.
var LAN = Timing{
	Gossip: 100 * time.Millisecond, Probe: time.Second, ProbeTimeout: 500 * time.Millisecond,
	PushPull: 30 * time.Second, Rejoin: 15 * time.Second, Stream: 10 * time.Second, Suspicion: 4,
}

// Loopback suits proxies on one machine.
var Loopback = Timing{
	Gossip: 20 * time.Millisecond, Probe: 300 * time.Millisecond, ProbeTimeout: 200 * time.Millisecond,
	PushPull: 3 * time.Second, Rejoin: time.Second, Stream: 5 * time.Second, Suspicion: 3,
}

// Config is the configuration of a Group.
type Config struct {
	Cluster   string   // peers of another cluster are refused
	Node      string   // the name of this proxy, unique in the cluster
	Version   string   // of the program, for the peers to show; may be ""
	BindAddr  string   // an IP address
	BindPort  int      // UDP and TCP; 0 takes a free one
	Advertise string   // host or host:port to which peers connect; "": the bound address
	Seeds     []string // host or host:port; the name is looked up for each attempt. This proxy may be among them
	Keys      [][]byte // AES keys of 16, 24 or 32 bytes. The first one encrypts. Without keys, messages are plain text, and anyone can take part
	Timing    Timing
	Log       *slog.Logger
	// OnHealth: called for each health item from a peer; must be quick and must not call the Group; may be nil.
	OnHealth func(topology.HealthItem)
	OnTies   func(asked []Process) []Tie                          // returns the sessions of this proxy that use some of these processes: see Ties; may be nil
	OnGather func(topic string) []byte                            // returns the figures of this proxy, nil for an unknown topic: see Gather; may be nil
	OnCancel func(ctx context.Context, pid uint32, secret string) // cancels the statement of a client of this proxy: see ForwardCancel; may be nil

	network func() (network, error) // for tests: replaces UDP and TCP; nil: it does not
}

// Validate returns an error for the first invalid field.
func (c *Config) Validate() error {
	for _, f := range []struct{ field, name string }{{"cluster", c.Cluster}, {"node", c.Node}} {
		if f.name == "" || len(f.name) > nameMax {
			return fmt.Errorf("gossip: %s: %q must have 1 to %d bytes", f.field, f.name, nameMax)
		}
	}
	if len(c.Version) > nameMax {
		return fmt.Errorf("gossip: version %q has more than %d bytes", c.Version, nameMax)
	}
	ip := net.ParseIP(c.BindAddr)
	if ip == nil {
		return fmt.Errorf("gossip: bind address %q is not an IP address", c.BindAddr)
	}
	if ip.IsUnspecified() && ip.To4() == nil && c.Advertise == "" {
		return errors.New("gossip: bound to all IPv6 addresses, it must be told which one to advertise")
	}
	if c.BindPort < 0 || c.BindPort > 65535 {
		return fmt.Errorf("gossip: bind port %d is not a port", c.BindPort)
	}
	for _, seed := range c.Seeds {
		if _, _, err := splitAddress(seed, DefaultPort); err != nil {
			return fmt.Errorf("gossip: seed: %w", err)
		}
	}
	if len(c.Keys) > keysMax {
		return fmt.Errorf("gossip: %d keys, more than %d", len(c.Keys), keysMax)
	}
	for i, key := range c.Keys {
		if err := memberlist.ValidateKey(key); err != nil {
			return fmt.Errorf("gossip: key %d: %w", i+1, err)
		}
	}
	if c.Timing != (Timing{}) {
		for _, d := range []time.Duration{c.Timing.Gossip, c.Timing.Probe, c.Timing.ProbeTimeout, c.Timing.PushPull, c.Timing.Rejoin, c.Timing.Stream} {
			if d <= 0 {
				return errors.New("gossip: every interval must be above zero")
			}
		}
		if c.Timing.Suspicion < 1 {
			return errors.New("gossip: suspicion must be at least 1")
		}
	}
	return nil
}

// splitAddress cuts host, host:port, an IPv6 address or [IPv6]:port.
func splitAddress(s string, port int) (string, int, error) {
	host := strings.Trim(s, "[]")
	if net.ParseIP(host) == nil && strings.Contains(s, ":") {
		h, p, err := net.SplitHostPort(s)
		if err != nil {
			return "", 0, err
		}
		if port, err = strconv.Atoi(p); err != nil {
			return "", 0, fmt.Errorf("%q has no port number", s)
		}
		host = h
	}
	if host == "" || port < 1 || port > 65535 {
		return "", 0, fmt.Errorf("%q is not host or host:port", s)
	}
	return host, port, nil
}

// memberlistConfig returns the configuration for memberlist. The caller has to set the delegates and the transport.
func (c *Config) memberlistConfig(ring *memberlist.Keyring) *memberlist.Config {
	m := memberlist.DefaultLANConfig()
	m.Name = c.Node
	m.BindAddr, m.BindPort = c.BindAddr, c.BindPort
	m.TCPTimeout = c.Timing.Stream
	m.SuspicionMult = c.Timing.Suspicion
	m.PushPullInterval = c.Timing.PushPull
	m.ProbeInterval, m.ProbeTimeout = c.Timing.Probe, c.Timing.ProbeTimeout
	m.GossipInterval, m.GossipNodes = memberlistPace*c.Timing.Gossip, fanout
	m.GossipToTheDeadTime = max(c.Timing.PushPull, 10*c.Timing.Probe)
	m.UDPBufferSize = packetMax
	m.HandoffQueueDepth = 4096 // if hundreds of peers join at once, each of the others sends a message about each of them
	m.Keyring = ring
	m.EnableCompression = false // it would take 80 KB of tables for each packet, and hardly shrink its 100 bytes
	// As soon as a proxy counts as dead, it may come back with the same name and another address.
	m.DeadNodeReclaimTime = time.Millisecond
	return m
}
