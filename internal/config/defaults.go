package config

import (
	"time"

	"shardproxy/topology"
)

// MessageMax is the longest message that PostgreSQL accepts, in bytes.
const MessageMax = 1<<30 - 1

// Default returns the configuration of an empty file. It has no shards, so it does not pass Check.
func Default() *Config {
	return &Config{
		Listen: Listen{
			Addresses:          []string{"127.0.0.1:6432"},
			TLSClientCerts:     "none",
			MaxClients:         10_000,
			MaxUnauthenticated: 256,                   // each login needs a goroutine and a SCRAM exchange
			LoginTimeout:       Duration{time.Minute}, // PostgreSQL's authentication_timeout
			MaxStartupBytes:    10_000,                // PostgreSQL's MAX_STARTUP_PACKET_LENGTH
			DrainTimeout:       Duration{time.Minute},
		},
		Admin: Admin{HTTP: "127.0.0.1:9932", Page: "loopback", Users: []string{}, StatsUsers: []string{}},
		Auth: Auth{Rules: []AuthRule{
			{Type: "local", Database: "all", User: "all", Method: "scram-sha-256"},
			{Type: "host", Database: "all", User: "all", Address: "all", Method: "scram-sha-256"},
		}},
		Users: []User{},
		Pool: Pool{
			Mode:               "transaction",
			MaxBackends:        1000,
			WideTransactions:   4,
			WidePerServer:      512,
			SizeMin:            0,
			SizeMax:            20, // PostgreSQL's own max_connections is 100, shared by all users and proxies
			AcquireTimeout:     Duration{10 * time.Second},
			ConnectTimeout:     Duration{5 * time.Second},
			IdleTimeout:        Duration{10 * time.Minute},
			Lifetime:           Duration{time.Hour},
			CheckAfter:         Duration{time.Second}, // the check is one system call, and a restart of a server takes longer than this
			FailoverTimeout:    Duration{time.Minute}, // Patroni's ttl of 30 s, its next check 10 s later, and a promotion
			FailoverWaiting:    5000,                  // each takes about 30 KB, with a statement of usual size
			PreparedStatements: 500,                   // a plan that PostgreSQL keeps takes tens of KB
			PrepareThreshold:   100,                   // each backend plans a statement five times before it keeps a plan
		},
		Limits: Limits{
			MessageBytes:        MessageMax,
			QueryBytes:          16 << 20,
			ParserTokens:        2000, // the parser recurses in C, and a chain of about 25,000 tokens overruns its stack
			PlanCacheEntries:    10_000,
			PreparedStatements:  1000,
			FinishMemory:        4 << 20,
			WavesAbove:          64,
			WaveShards:          16,
			WaveShardsPerServer: 2,
			ScattersWaiting:     100,
			ScatterTimeout:      Duration{10 * time.Second},
			KeyedTables:         []string{},
			SlowClientBytes:     16 << 20,
			SlowClientsBytes:    256 << 20,
			ClientWriteTimeout:  Duration{5 * time.Minute},
		},
		Reads:     Reads{Mode: "exact", LagMax: Duration{10 * time.Second}, Near: []string{}, Weights: []string{}},
		Sequences: Sequences{Blocks: "session"},
		Moves:     Moves{ReplicaLagBytes: 256 << 20}, // some seconds of a replica's work
		Streams:   Streams{RetainedAlarm: 1 << 30},   // PostgreSQL's max_wal_size: above it, the WAL takes more disk than usual
		ServerTLS: ServerTLS{SSLMode: "prefer"},
		Cluster:   Cluster{Name: "shardproxy", Database: "app"},
		Shards:    []Shard{},
		Ranges:    []Range{},
		Tables: Tables{
			Explicit:  []string{},
			Reference: []string{},
			Single:    []string{},
			Columns:   topology.DefaultKeyRules().Columns,
			Named:     []string{"users.id"},
			Unlisted:  "reference",
		},
		Placement: Placement{
			ReferenceWritesAlarm: 300,       // one a second
			ReferenceBytesAlarm:  256 << 20, // shard add compares all reference tables while their writers wait
			AutoEvery:            Duration{10 * time.Minute},
			AutoStatements:       10_000,
			AutoBytesMax:         10 << 30, // the copy needs as much disk again, and some minutes
		},
		Gossip: Gossip{Seeds: []string{}, Keys: []Secret{}},
		Traces: Traces{Headers: []Secret{}, OneIn: 1000, ServiceName: "shardproxy"},
		Log:    Log{Level: "info", Format: "text"},
	}
}

// setDefaults fills in missing values in the elements of lists.
func (c *Config) setDefaults() {
	for i := range c.Auth.Rules {
		r := &c.Auth.Rules[i]
		setDefault(&r.Type, "host")
		setDefault(&r.Database, "all")
		setDefault(&r.User, "all")
		if r.Type != "local" {
			setDefault(&r.Address, "all")
		}
		setDefault(&r.Method, "scram-sha-256")
	}
	for i := range c.Shards {
		for j := range c.Shards[i].Nodes {
			n := &c.Shards[i].Nodes[j]
			setDefault(&n.Port, 5432)
			setDefault(&n.Database, c.Cluster.Database)
			setDefault(&n.Role, "primary")
		}
	}
}

func setDefault[T comparable](field *T, value T) {
	var none T
	if *field == none {
		*field = value
	}
}
