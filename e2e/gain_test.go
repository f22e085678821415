package e2e

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// statementCounters returns the statements of clients and those of each shard, summed over the metrics of all proxies.
func statementCounters(t *testing.T, c *harness.Cluster) (clients int, shards map[string]int) {
	shards = make(map[string]int)
	line := regexp.MustCompile(`(?m)^shardproxy_(?:client_statements_total|shard_statements_total\{shard="(\w+)"\}) (\d+)$`)
	for _, p := range c.Proxies {
		for _, m := range line.FindAllStringSubmatch(get(t, p.HTTP+"/metrics"), -1) {
			if n, _ := strconv.Atoi(m[2]); m[1] == "" {
				clients += n
			} else {
				shards[m[1]] += n
			}
		}
	}
	return clients, shards
}

// TestLiveGain compares what two proxies count with the logs of the servers, and looks for the alarm of a reference table.
func TestLiveGain(t *testing.T) {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 4, Args: []string{"--proxies", "2", "--servers", "1", "--reference", "visits"}})
	sessions := []*session{connect(t, c.Proxies[0].DSN), connect(t, c.Proxies[1].DSN)}
	sessions[0].must(t, "CREATE TABLE users (id int PRIMARY KEY, email text UNIQUE)")
	sessions[0].must(t, "CREATE TABLE posts (id serial PRIMARY KEY, user_id int NOT NULL REFERENCES users, n int)")
	sessions[0].must(t, "CREATE TABLE visits (id int PRIMARY KEY)")
	waitFor(t, "the other proxy", func() bool {
		rows, err := rowsAt(t.Context(), c.Proxies[1].Admin, "SHOW PEERS")
		return err == nil && len(rows) == 1
	})
	log, err := c.LogStatements(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	users, sent := 0, 0
	work := func() {
		for range 40 {
			users++
			s := sessions[users%2]
			run := []func(*entry) *transcript{s.simple, s.extended, s.prepared}[users%3]
			for _, sql := range []string{
				"INSERT INTO users VALUES (#, 'u#')", "SELECT * FROM users WHERE email = 'u#'", "SET application_name = 'a#'",
				"BEGIN", "INSERT INTO posts (user_id) VALUES (#)", "SAVEPOINT a", "UPDATE posts SET n = 1 WHERE id = #", "COMMIT",
				"SELECT * FROM posts WHERE user_id = #", "SELECT count(*) FROM posts", "INSERT INTO visits VALUES (#)",
			} {
				if line, failed := run(&entry{sql: strings.ReplaceAll(sql, "#", fmt.Sprint(users))}).failed(); failed {
					t.Fatalf("%s: %s", sql, line)
				}
			}
			s.mustf(t, "SELECT * FROM users WHERE id = %d; SELECT * FROM posts WHERE user_id = %[1]d", users)
			if _, failed := s.simple(&entry{sql: fmt.Sprintf("INSERT INTO users VALUES (%d)", users)}).failed(); !failed {
				t.Fatal("a duplicate user is accepted")
			}
			sent += 11
		}
	}
	clientsBefore, before := statementCounters(t, c)
	work()
	clients, after := statementCounters(t, c)
	if clients -= clientsBefore; clients != sent {
		t.Errorf("the proxies count %d statements of clients, want %d", clients, sent)
	}
	// The log also has the probes of nodes and other work in the background, which grows with the time that the test takes.
	all, foreground := make([]int, len(c.Shards)), make([]int, len(c.Shards))
	if err := log.Read(func(s harness.Statement) {
		if !slices.Contains([]string{"BEGIN", "START", "COMMIT", "SET"}, s.Command()) {
			if all[s.Shard]++; !s.Service || strings.Contains(s.Text, "nextval") {
				foreground[s.Shard]++
			}
		}
	}); err != nil {
		t.Fatal(err)
	}
	for i, shard := range c.Shards {
		counted := after[shard.Name] - before[shard.Name]
		t.Logf("%s: %d counted; %d logged, of which %d for clients", shard.Name, counted, all[i], foreground[i])
		if counted < foreground[i]*98/100 || counted > all[i]*102/100 {
			t.Errorf("the proxies count %d statements on %s, want %d to %d as in its log", counted, shard.Name, foreground[i], all[i])
		}
	}

	// The console's minute also has the start of the cluster, so more work brings its figure nearer.
	least, most := float64(sent)/float64(slices.Max(all)), float64(sent)/float64(slices.Max(foreground))
	waitFor(t, fmt.Sprintf("SHOW GAIN to come near %.2f to %.2f", least, most), func() bool {
		work()
		rows, err := rowsAt(t.Context(), c.Proxies[1].Admin, "SHOW GAIN")
		if err != nil {
			t.Fatal(err)
		}
		gain, _ := strconv.ParseFloat(rows[0][0], 64)
		t.Logf("SHOW GAIN: %v; by the log: %.2f", rows[0], least)
		return rows[0][5] == "2" && math.Abs(gain/min(max(gain, least), most)-1) < 0.15
	})

	connect(t, c.Proxies[0].Admin).must(t, "SET placement.reference_writes_alarm = 50") // more than one proxy has seen in two rounds of work
	connect(t, c.Proxies[0].Admin).must(t, "SET placement.reference_bytes_alarm = 10000")
	for command, want := range map[string]string{
		"SHOW TABLE STATS": `^\[\[public visits reference +\d+ \d+ written \d+ times .*; ` +
			`takes \d+ kB .* shardctl advise .*\[public posts sharded user_id +\d+ \d+ `,
		"DOCTOR": `gain public.visits warning a reference table: written \d+ times .* shardctl advise`,
	} {
		waitFor(t, command+" to match "+want, func() bool {
			rows, err := rowsAt(t.Context(), c.Proxies[0].Admin, command)
			return err == nil && regexp.MustCompile(want).MatchString(fmt.Sprint(rows))
		})
	}
}
