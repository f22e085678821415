package proxy

import (
	"errors"

	"shardproxy/changes"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/parameters"
	"shardproxy/wire"
)

// replicates reports whether a client asks for the replication protocol.
func replicates(startup *wire.Startup) bool {
	switch startup.Params["replication"] {
	case "", "false", "off", "0", "no":
		return false
	}
	return true
}

// serveChanges serves a consumer of changes. shard is "" for all shards.
func (s *Server) serveChanges(conn *wire.ClientConn, accepted *wire.Accepted, user *cluster.User, shard string) error {
	login := changes.Login{User: user, Database: s.Config.Database, Shard: shard, Replication: replicates(accepted.Startup), Settings: make(map[string]string)}
	login.Taken = func() error { return conn.AwaitTaken(true) }
	if login.Replication && accepted.Startup.Params["replication"] != "database" {
		return s.refuse(accepted.Conn, wire.Fatalf(wire.CodeFeatureNotSupported, "physical replication is not supported").
			WithHint("Use replication=database, or connect to the shard's server itself."))
	}
	if shard != "" {
		login.Database += "@" + shard
	}
	settings, _, err := parameters.FromStartup(accepted.Startup.Params)
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return s.refuse(accepted.Conn, e)
	}
	for _, e := range settings.All() {
		login.Settings[e.Name] = e.Value
	}
	return s.changes.Serve(s.consoles, accepted.Conn, login)
}
