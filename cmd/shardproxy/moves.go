package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"shardproxy/internal/config"
	"shardproxy/internal/postgres"
	"shardproxy/operate/join"
	"shardproxy/proxy"
	"shardproxy/proxy/backend"
	"shardproxy/rebalance/coordinator"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/inspect"
)

// mover has what the console needs to move key ranges.
type mover struct {
	*catalog.Catalog
	*coordinator.Coordinator
	server *proxy.Server
}

// OnNode asks a node as the service user.
func (m mover) OnNode(ctx context.Context, node topology.Node, run func(inspect.Query) error) error {
	return m.server.OnNode(ctx, node, run)
}

// newCoordinator returns the coordinator, which carries out the moves in the catalog's journal.
func (s *service) newCoordinator() (*coordinator.Coordinator, error) {
	name, err := proxyName(&s.config.Gossip)
	if err != nil {
		return nil, err
	}
	if s.config.Gossip.Listen == "" { // several proxies without gossip may run on one host
		name = fmt.Sprintf("%s, process %d", name, os.Getpid())
	}
	return coordinator.New(coordinator.Config{
		Name: name, Cluster: s.config.Cluster.Name, Catalog: s.keeper.Catalog(), Keeper: s.keeper,
		Schema: func() *topology.Schema { return s.server.Snapshot().Schema },
		DSN:    func(n topology.Node) string { return nodeDSN(s.process.config.Load(), n) },
		Limits: func() coordinator.CopyLimits {
			m := &s.process.config.Load().Moves
			return coordinator.CopyLimits{BytesPerSecond: int64(m.CopyBytesPerSecond), ReplicaLagBytes: int64(m.ReplicaLagBytes)}
		},
		KeptOut: s.server.KeptOut,
		Lead:    s.placer.Lead,
		Log:     s.log,
	}), nil
}

// nodeDSN returns the DSN of a node for the proxy's own role.
func nodeDSN(c *config.Config, n topology.Node) string {
	var dsn strings.Builder
	for _, p := range nodeParameters(c, n) {
		fmt.Fprintf(&dsn, "%s='%s' ", p.keyword, strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(p.value))
	}
	return dsn.String()
}

// nodeEnvironment returns the parameters of nodeDSN as environment variables, for PostgreSQL's programs. On a command
// line, all users of the machine could see them.
func nodeEnvironment(c *config.Config, n topology.Node) (list []string) {
	for _, p := range nodeParameters(c, n) {
		list = append(list, p.variable+"="+p.value)
	}
	return list
}

// parameter is a connection parameter, with libpq's names for it in a DSN and in the environment.
type parameter struct{ keyword, variable, value string }

func nodeParameters(c *config.Config, n topology.Node) (list []parameter) {
	user, password := c.Cluster.ServiceUser, c.Cluster.ServicePassword.Reveal()
	if user == "" && len(c.Users) > 0 {
		u := proxyUser(c, &c.Users[0])
		user, password = u.ServerUser, u.ServerPassword
	}
	for _, p := range []parameter{
		{"host", "PGHOST", n.Host},
		{"port", "PGPORT", fmt.Sprint(n.Port)},
		{"dbname", "PGDATABASE", n.Database},
		{"user", "PGUSER", user},
		{"password", "PGPASSWORD", password},
		{"sslmode", "PGSSLMODE", c.ServerTLS.SSLMode},
		{"sslrootcert", "PGSSLROOTCERT", c.ServerTLS.RootCert},
		{"sslcert", "PGSSLCERT", c.ServerTLS.Cert},
		{"sslkey", "PGSSLKEY", c.ServerTLS.Key},
		{"connect_timeout", "PGCONNECT_TIMEOUT", fmt.Sprint(max(1, int(c.Pool.ConnectTimeout.Seconds())))},
	} {
		if p.value != "" {
			list = append(list, p)
		}
	}
	return list
}

// newJoiner returns the joiner, which adds shards to the catalog's map.
func (s *service) newJoiner() *join.Joiner {
	return &join.Joiner{
		Keeper:      s.keeper,
		DSN:         func(n topology.Node) string { return nodeDSN(s.process.config.Load(), n) },
		Environment: func(n topology.Node) []string { return nodeEnvironment(s.process.config.Load(), n) },
		Tools:       postgres.ClientPrograms,
		KeptOut:     s.server.KeptOut,
		Ahead:       s.server.InForce.BehindFences,
		Examine:     s.server.Examine,
		Log:         s.log,
		Unfit: func(ctx context.Context, n topology.Node) *join.Refusal {
			err := s.server.OnNode(ctx, n, func(inspect.Query) error { return nil })
			if pooled, ok := errors.AsType[*backend.PoolerError](err); ok {
				return &join.Refusal{Code: pooled.Refusal.Code, Message: pooled.Refusal.Message, Hint: pooled.Refusal.Hint}
			}
			return nil // adding the shard reports any other problem
		},
	}
}

// restorer has what the console needs to bring shards back.
type restorer struct{ *join.Joiner }

func (r restorer) KeptOut(shard string) error { return r.Joiner.KeptOut(shard) }
