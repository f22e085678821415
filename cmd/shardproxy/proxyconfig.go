package main

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"

	"shardproxy/internal/config"
	"shardproxy/internal/waves"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// fixedConfig returns the settings of the proxy that cannot change while it runs.
func fixedConfig(c *config.Config, from *topology.Snapshot, log *slog.Logger) cluster.Fixed {
	return cluster.Fixed{
		Cluster: c.Cluster.Name, Database: c.Cluster.Database, Topology: from, Log: log,
		Router: router.Config{
			CacheEntries: c.Limits.PlanCacheEntries, MaxTokens: c.Limits.ParserTokens,
			MaxBytes: config.MessageMax, // the proxy itself checks limits.query_bytes, which may change
		},
	}
}

// liveConfig returns the settings of the proxy that a reload can change. toClients is nil without TLS.
func liveConfig(c *config.Config, toClients *wire.ServerTLS) (*cluster.Live, error) {
	access, err := accessRules(c.Auth.Rules)
	if err != nil {
		return nil, err
	}
	toNodes, err := wire.LoadClientTLS(wire.ClientTLSFiles{
		Mode: wire.SSLMode(c.ServerTLS.SSLMode), RootCert: c.ServerTLS.RootCert, Cert: c.ServerTLS.Cert, Key: c.ServerTLS.Key,
	})
	if err != nil {
		return nil, fmt.Errorf("server_tls: %w", err)
	}
	keyed, err := c.Limits.Keyed()
	if err != nil {
		return nil, err
	}
	reads, err := topology.ParseReadMode(c.Reads.Mode)
	if err != nil {
		return nil, err
	}
	live := &cluster.Live{
		Reads: cluster.Reads{Mode: reads, LagMax: c.Reads.LagMax.Duration, Near: nearHosts(c.Reads.Near), Weight: weights(c.Reads.Weights)},
		Accept: wire.AcceptConfig{
			TLS: toClients, RequireTLS: c.Listen.TLSRequire, RequireClientCert: c.Listen.TLSClientCerts == "require",
			Timeout: c.Listen.LoginTimeout.Duration, MaxStartupBytes: c.Listen.MaxStartupBytes,
		},
		Access: access, MaxClients: c.Listen.MaxClients, MaxUnauthenticated: c.Listen.MaxUnauthenticated,
		Users: make(map[string]*cluster.User), Pooling: poolMode(c.Pool.Mode),
		ServerTLS: toNodes, ConnectTimeout: c.Pool.ConnectTimeout.Duration,
		Pools: backend.Limits{
			Min: c.Pool.SizeMin, Max: c.Pool.SizeMax, Total: c.Pool.MaxBackends, Wait: c.Pool.AcquireTimeout.Duration, Waiting: c.Pool.WaitingMax,
			Idle: c.Pool.IdleTimeout.Duration, Lifetime: c.Pool.Lifetime.Duration, CheckAfter: c.Pool.CheckAfter.Duration,
			Statements: c.Pool.PreparedStatements, Failover: c.Pool.FailoverTimeout.Duration, Awaiting: c.Pool.FailoverWaiting,
		},
		MessageBytes: c.Limits.MessageBytes, QueryBytes: c.Limits.QueryBytes, PreparedStatements: c.Limits.PreparedStatements,
		FinishBytes: c.Limits.FinishBytes, FinishRows: c.Limits.FinishRows, FinishMemory: c.Limits.FinishMemory, PrepareThreshold: c.Pool.PrepareThreshold,
		Scatters: cluster.ScatterLimits{
			Shards: c.Limits.MaxShards, Running: c.Limits.MaxScatters, Waiting: c.Limits.ScattersWaiting,
			Wait: c.Limits.ScatterTimeout.Duration, Keyed: keyed,
		},
		Wide: cluster.WideLimits{Transactions: c.Pool.WideTransactions, PerServer: c.Pool.WidePerServer},
		Waves: cluster.WaveLimits{
			Above: c.Limits.WavesAbove, Width: waves.Width{Shards: c.Limits.WaveShards, PerServer: c.Limits.WaveShardsPerServer},
		},
		UserTransactions: c.Limits.UserTransactions, KeyTransactions: c.Limits.KeyTransactions,
		ProxyBlocks: c.Sequences.Blocks == "proxy",
		Timeouts: cluster.Timeouts{
			Query: c.Limits.QueryTimeout.Duration, IdleTransaction: c.Limits.IdleTransactionTimeout.Duration, IdleClient: c.Limits.ClientIdleTimeout.Duration,
		},
		SlowClientBytes: c.Limits.SlowClientBytes, SlowClientsBytes: c.Limits.SlowClientsBytes, TakingTimeout: c.Limits.ClientWriteTimeout.Duration,
	}
	for i := range c.Users {
		u := proxyUser(c, &c.Users[i])
		live.Users[u.Name] = u
		if live.Service == nil {
			live.Service = u
		}
	}
	if c.Cluster.ServiceUser != "" {
		live.Service = &cluster.User{ServerUser: c.Cluster.ServiceUser, ServerPassword: c.Cluster.ServicePassword.Reveal()}
	}
	if c.Auth.Query != "" {
		live.UserQuery = c.Auth.Query
		live.UserQueryAs = &cluster.User{ServerUser: c.Auth.QueryUser, ServerPassword: c.Auth.QueryPassword.Reveal()}
	}
	return live, nil
}

// clientTLS reads the certificate for clients. It returns nil if the file names none.
func clientTLS(l *config.Listen) (*wire.ServerTLS, error) {
	if l.TLSCert == "" {
		return nil, nil
	}
	files := wire.ServerTLSFiles{Cert: l.TLSCert, Key: l.TLSKey}
	if l.TLSClientCerts != "none" {
		files.ClientCA = l.TLSClientCA
	}
	t, err := wire.LoadServerTLS(files)
	if err != nil {
		return nil, fmt.Errorf("listen.tls_cert: %w", err)
	}
	return t, nil
}

func proxyUser(c *config.Config, u *config.User) *cluster.User {
	read, _ := topology.ParseReadMode(u.Read) // "" is valid, and means that the user has no mode
	return &cluster.User{
		Read: read,
		Name: u.Name, Secret: wire.Secret(u.Secret.Reveal()), ServerUser: u.Role(), ServerPassword: u.RolePassword().Reveal(),
		Pooling: poolMode(cmp.Or(u.PoolMode, c.Pool.Mode)), MaxConnections: u.MaxConnections,
		MaxTransactions: u.MaxTransactions, Rate: u.MaxRate, Burst: u.MaxBurst,
		Timeouts: cluster.Timeouts{
			Query: u.QueryTimeout.Duration, IdleTransaction: u.IdleTransactionTimeout.Duration, IdleClient: u.ClientIdleTimeout.Duration,
		},
		MaxShards: u.MaxShards, MaxScatters: u.MaxScatters, FinishBytes: u.FinishBytes, FinishRows: u.FinishRows,
	}
}

func poolMode(name string) cluster.PoolMode {
	if name == "session" {
		return cluster.SessionPooling
	}
	return cluster.TransactionPooling
}

// accessRules converts the rules of the file, which have passed Check.
func accessRules(list []config.AuthRule) (wire.Rules, error) {
	rules := make(wire.Rules, len(list))
	for i, r := range list {
		rules[i] = wire.Rule{
			Type: wire.ConnType(r.Type), Databases: names(r.Database), Users: names(r.User), Method: wire.Method(r.Method),
		}
		if r.Type == "local" || r.Address == "all" {
			continue
		}
		var err error
		if rules[i].Address, err = network(r.Address); err != nil {
			return nil, fmt.Errorf("auth.rules[%d].address: %w", i, err)
		}
	}
	return rules, nil
}

// nearHosts returns a function that reports whether a host is in a list of hosts and networks. It returns nil for an
// empty list.
func nearHosts(list []string) func(host string) bool {
	if len(list) == 0 {
		return nil
	}
	var networks []netip.Prefix
	for _, near := range list {
		if p, err := netip.ParsePrefix(near); err == nil {
			networks = append(networks, p)
		}
	}
	return func(host string) bool {
		address, err := netip.ParseAddr(host)
		return slices.Contains(list, host) || err == nil && slices.ContainsFunc(networks, func(p netip.Prefix) bool { return p.Contains(address.Unmap()) })
	}
}

// weights returns a function that finds the weight of a host in reads.weights. It returns nil for an empty list.
func weights(list []string) func(host string) int {
	if len(list) == 0 {
		return nil
	}
	return func(host string) int {
		for _, s := range list {
			if hosts, weight, _ := config.ReadWeight(s); nearHosts([]string{hosts})(host) {
				return weight
			}
		}
		return 100
	}
}

// names splits a list at its commas.
func names(list string) []string {
	cut := strings.Split(list, ",")
	for i := range cut {
		cut[i] = strings.TrimSpace(cut[i])
	}
	return cut
}

// network parses a network or a single address.
func network(s string) (netip.Prefix, error) {
	if a, err := netip.ParseAddr(s); err == nil {
		a = a.Unmap() // wire compares the addresses of clients in this form
		return netip.PrefixFrom(a, a.BitLen()), nil
	}
	return netip.ParsePrefix(s)
}
