package main

import (
	"context"
	"net"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/operate/advice"
	"shardproxy/operate/autoplace"
	"shardproxy/proxy/cluster/heat"
)

// newPlacer returns the placer, which works while this proxy is the coordinator.
func (s *service) newPlacer() *autoplace.Placer {
	var gather heat.Gather
	if s.gossip != nil {
		gather = s.gossip.Gather
	}
	return autoplace.New(autoplace.Config{
		Settings: func() autoplace.Settings {
			c := &s.process.config.Load().Placement
			return autoplace.Settings{On: c.Auto, Every: c.AutoEvery.Duration, Statements: int64(c.AutoStatements), BytesMax: int64(c.AutoBytesMax)}
		},
		Statements: func(ctx context.Context) (list []advice.Statement, missing int) {
			shapes, missing := s.server.Heat.Shapes.OfAll(ctx, gather, false)
			for _, shape := range shapes {
				list = append(list, advice.Statement{SQL: shape.Text, Calls: shape.Calls, Served: true})
			}
			return list, missing
		},
		Catalog: s.keeper.Catalog(), Snapshot: s.server.Snapshot, Proxy: s.ownClient, Tables: s.gain.Report, Moving: s.moves, Log: s.log,
	})
}

// ownClient returns the configuration of a client that reaches this proxy within the process, as the service user.
func (s *service) ownClient() (*pgconn.Config, error) {
	cfg, err := pgconn.ParseConfig("host=shardproxy port=5432 user=shardproxy sslmode=disable target_session_attrs=any")
	if err != nil {
		return nil, err
	}
	cfg.Database, cfg.RuntimeParams = s.config.Cluster.Database, map[string]string{"application_name": "placement.auto"}
	cfg.LookupFunc = func(_ context.Context, host string) ([]string, error) { return []string{host}, nil }
	cfg.DialFunc = func(ctx context.Context, _, _ string) (net.Conn, error) { return s.server.Dial(ctx) }
	return cfg, nil
}
