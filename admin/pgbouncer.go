package admin

import (
	"maps"
	"slices"

	"shardproxy/proxy/backend"
)

// likePgBouncer has the verbs with another answer for tools that monitor PgBouncer. These tools connect to its console with
// the database name "pgbouncer". They identify a pool by database and user, and fail on two rows with the same pair. So
// they see one pool per role, summed over all nodes, and one database.
var likePgBouncer = map[string]func(c *Console) [][]any{
	"SHOW POOLS":     (*Console).showPoolsOfRoles,
	"SHOW DATABASES": (*Console).showOneDatabase,
	"SHOW CONFIG":    (*Console).showConfigOfPgBouncer,
	"SHOW LISTS":     (*Console).showListsOfPgBouncer,
}

func (c *Console) showPoolsOfRoles() [][]any {
	roles := make(map[string]*pool)
	for _, p := range pools(c.src) {
		sum := roles[p.Key.User]
		if sum == nil {
			sum = &pool{Stats: backend.Stats{Key: backend.Key{Database: c.src.Database(), User: p.Key.User}}}
			roles[p.Key.User] = sum
		}
		sum.active += p.active
		sum.connecting += p.connecting
		sum.Idle += p.Idle
		sum.Waiting += p.Waiting
		sum.LongestWait = max(sum.LongestWait, p.LongestWait)
	}
	live := c.src.Live()
	var rows [][]any
	for _, role := range slices.Sorted(maps.Keys(roles)) {
		rows = append(rows, poolRow(live, roles[role]))
	}
	return rows
}

// showOneDatabase sums up the rows of SHOW DATABASES. Figures of single shards are added, and columns in which shards
// differ are NULL.
func (c *Console) showOneDatabase() [][]any {
	rows := c.showDatabases()
	if len(rows) < 2 {
		return rows
	}
	const host, poolSize, minPoolSize, currentConnections, paused = 1, 5, 6, 12, 15
	sum := slices.Clone(rows[0])
	for _, row := range rows[1:] {
		for _, i := range []int{poolSize, minPoolSize, currentConnections} {
			sum[i] = sum[i].(int64) + row[i].(int64)
		}
		sum[paused] = max(sum[paused].(int64), row[paused].(int64))
	}
	sum[host], sum[host+1], sum[host+2], sum[len(sum)-1] = nil, nil, c.src.Database(), nil
	return [][]any{sum}
}

// pgBouncerKeys maps our keys to PgBouncer's names, for settings that such tools read.
var pgBouncerKeys = map[string]string{
	"listen.max_clients": "max_client_conn", "pool.size_max": "default_pool_size", "pool.size_min": "min_pool_size", "pool.mode": "pool_mode",
}

func (c *Console) showConfigOfPgBouncer() [][]any {
	rows := c.showConfig()
	for _, row := range rows {
		if name, ok := pgBouncerKeys[row[0].(string)]; ok {
			row[0] = name
		}
	}
	return rows
}

// showListsOfPgBouncer returns all lists that PgBouncer has, because tools look for each of them.
func (c *Console) showListsOfPgBouncer() [][]any {
	rows := c.showLists()
	for _, row := range rows {
		if row[0] == "idle_servers" {
			row[0] = "free_servers"
		}
	}
	for _, name := range []string{"free_clients", "login_clients", "peers", "peer_pools", "dns_names", "dns_zones", "dns_queries", "dns_pending"} {
		rows = append(rows, []any{name, int64(0)})
	}
	return rows
}
