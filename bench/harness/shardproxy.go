package main

import (
	"context"
	"fmt"
	"strings"

	"shardproxy/internal/postgres"
)

// shardproxyCommand runs shardproxy over n shards.
func shardproxyCommand(n int) func(*environment, string, int) ([]string, error) {
	return func(e *environment, dir string, port int) ([]string, error) {
		path, err := writeConfig(dir, "shardproxy.toml", shardproxyConfig(e, n, port))
		return []string{e.shardproxy, "serve", "--config", path}, err
	}
}

// shardproxyConfig leaves at its default whatever need not be equal to the other targets'.
func shardproxyConfig(e *environment, n, port int) string {
	var b strings.Builder
	fmt.Fprintf(&b, `[listen]
addresses = ["127.0.0.1:%d"]
max_clients = %d
tls_cert = %q
tls_key = %q
[admin]
http = ""
users = [%q]
[[auth.rules]]
address = "127.0.0.0/8"
method = "trust"
[[users]]
name = %q
[pool]
size_max = %d
[cluster]
database = %q
[tables]
explicit = ["pgbench_accounts.aid", "pgbench_branches.bid", "pgbench_tellers.tid", "pgbench_history.aid"]
[server_tls]
sslmode = "disable"
[log]
level = "warn"
`, port, e.clientsMax, e.certificate, e.certificate, postgres.Superuser, postgres.Superuser, e.poolSize, wholeDatabase)
	for i := range n {
		database := wholeDatabase
		if n > 1 {
			database = shardDatabase(i, n)
		}
		fmt.Fprintf(&b, "[[shards]]\nname = \"s%d\"\n[[shards.nodes]]\nhost = %q\nport = %d\ndatabase = %q\n",
			i+1, e.server.Host(), e.server.Port(), database)
	}
	return b.String()
}

// upgradeShards gives the shards their fences, as a proxy does not fence shards with rows by itself. One shard needs none: the other targets write to it too.
func upgradeShards(ctx context.Context, proxy *process, console endpoint) error {
	console.Database = "shardproxy"
	var c *client
	err := proxy.await(ctx, func(ctx context.Context) (err error) {
		c, err = console.connect(ctx, nil, 4<<10)
		return err
	})
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.query(ctx, "FENCE INSTALL"); err != nil { // a binary of an earlier release needs this step
		return err
	}
	_, err = c.query(ctx, "UPGRADE")
	return err
}
