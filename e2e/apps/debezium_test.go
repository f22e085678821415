package apps

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/topology"
)

// debeziumNeeds are the settings that a connector needs for shardproxy. With the last two it confirms a move soon, for which the new owner's stream waits.
const debeziumNeeds = "plugin.name=pgoutput heartbeat.interval.ms=100 offset.flush.interval.ms=0"

// debeziumHurries are settings that only make the test shorter, or let it fail at the first error.
const debeziumHurries = "poll.interval.ms=20 errors.max.retries=0 converter.schemas.enable=false"

// TestDebezium reads the same changes in both ways: with a connector for each shard, and with one connector for all.
func TestDebezium(t *testing.T) {
	harness.Need(t, "java", "javac", "mvn")
	cluster, err := harness.StartCluster(t.Context(), harness.Options{Binary: proxyBin, Shards: 2})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, cluster) })
	s := &shop{t: t, conn: connect(t, cluster.DSN()), console: connect(t, cluster.Proxies[0].Admin)}
	s.exec("CREATE TYPE mood AS ENUM ('calm', 'glad', 'weary')",
		"CREATE TABLE people (user_id bigint PRIMARY KEY, version int NOT NULL, mood mood NOT NULL)",
		"CREATE TABLE plans (id bigint PRIMARY KEY, version int NOT NULL, mood mood NOT NULL)",
		"CREATE PUBLICATION dbz_publication FOR TABLE people, plans")
	s.write()

	d := startDebezium(t, cluster.DSN())
	const halt = `halt="weary"`
	for _, name := range []string{"s1", "s2", "all"} {
		d.start(name, halt)
	}
	d.await("the snapshots end while the shop writes", func() bool {
		s.write()
		return len(d.streaming) == 3
	})
	d.awaitRows("after the snapshots", s.rows())

	// Each connector stops in the middle of a transaction, and then half of the rows of s1 move.
	s.exec("BEGIN", everyone("calm"), everyone("weary"), everyone("glad"), "COMMIT")
	d.await("the connectors halt", func() bool { return len(d.weary) == 3 })
	for _, name := range []string{"s1", "s2", "all"} {
		d.stop(name)
	}
	s.write()
	s.query(s.console, "SPLIT RANGE 0x0 AT 0x4000000000000000 TO s2")
	d.await("the cutover", func() bool { return s.phase() == "released" || s.phase() == "soak" })

	// The old owner is the last to be read again, and has no change after the move that its connector could confirm.
	s.writeMoved()
	d.start("all", "")
	d.start("s2", "")
	d.await("s2 is read again", func() bool { return d.streaming["s2"] })
	d.start("s1", "")
	d.awaitRows("after a restart and a move", s.rows())

	s.write()
	d.await("the soak", func() bool { return s.phase() == "soak" })
	s.query(s.console, "MOVE FINISH SHARD s1")
	d.await("the old rows are deleted", func() bool { return s.phase() == "cleaned" })
	s.write()
	d.awaitRows("after the deletion of the old rows", s.rows())
}

func connect(t *testing.T, dsn string) *pgconn.PgConn {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// shop writes a sharded table and a reference table. A row begins with version 1, each change adds 1, and no key is used twice.
type shop struct {
	t             *testing.T
	conn, console *pgconn.PgConn
	rounds        int
}

func everyone(mood string) string {
	return "UPDATE people SET version = version + 1, mood = '" + mood + "'"
}

// query gives the rows of a statement by the names of their columns.
func (s *shop) query(conn *pgconn.PgConn, sql string) (rows []map[string]string) {
	s.t.Helper()
	results, err := conn.Exec(s.t.Context(), sql).ReadAll()
	if err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
	for _, values := range results[0].Rows {
		row := make(map[string]string)
		for i, field := range results[0].FieldDescriptions {
			row[field.Name] = string(values[i])
		}
		rows = append(rows, row)
	}
	return rows
}

func (s *shop) exec(statements ...string) {
	s.t.Helper()
	for _, sql := range statements {
		s.query(s.conn, sql)
	}
}

// write makes one round of changes. It ends with a change of every row, so a consumer that has the rows has read all shards to their end.
func (s *shop) write() {
	s.t.Helper()
	s.rounds++
	first := 100 * s.rounds
	s.exec(fmt.Sprintf("INSERT INTO people SELECT id, 1, 'calm' FROM generate_series(%d, %d) id", first, first+31),
		fmt.Sprintf("UPDATE people SET version = version + 1 WHERE user_id = %d", first),
		fmt.Sprintf("UPDATE people SET user_id = user_id + 50, version = 1 WHERE user_id = %d", first+1),
		fmt.Sprintf("DELETE FROM people WHERE user_id < %d", first-200),
		fmt.Sprintf("INSERT INTO plans VALUES (%d, 1, 'calm')", first),
		fmt.Sprintf("DELETE FROM plans WHERE id < %d", first-200),
		"UPDATE plans SET version = version + 1, mood = 'glad'", everyone("glad"))
}

// writeMoved changes the rows that have moved, and no others.
func (s *shop) writeMoved() {
	s.t.Helper()
	var keys []string
	for key := 100 * (s.rounds - 2); key < 100*(s.rounds+1); key++ {
		if topology.HashInt(int64(key))>>62 == 1 {
			keys = append(keys, strconv.Itoa(key))
		}
	}
	if rows := s.query(s.conn, everyone("calm")+" WHERE user_id IN ("+strings.Join(keys, ", ")+") RETURNING 1"); len(rows) == 0 {
		s.t.Fatal("no row has moved")
	}
}

// phase is that of the only move.
func (s *shop) phase() string { return s.query(s.console, "SHOW MOVES ALL")[0]["phase"] }

// rows gives "version mood" by "table key".
func (s *shop) rows() map[string]string {
	s.t.Helper()
	rows := make(map[string]string)
	for table, key := range map[string]string{"people": "user_id", "plans": "id"} {
		for _, row := range s.query(s.conn, "SELECT * FROM "+table) {
			rows[table+" "+row[key]] = row["version"] + " " + row["mood"]
		}
	}
	return rows
}

// debezium is a JVM with connectors, and what they have delivered. The connector "all" reads the one stream; the others have the names of their shards.
type debezium struct {
	t        *testing.T
	dir      string
	login    *pgconn.Config
	commands io.Writer
	lines    chan string // closed when the JVM has ended

	byShard, asOne   replica
	lives            map[string]int  // how often a connector was started
	streaming, weary map[string]bool // the connectors that have delivered a change since their start, and a weary row
}

func startDebezium(t *testing.T, dsn string) *debezium {
	t.Helper()
	installed := harness.Environment(t, "debezium", harness.ReadFile(t, "debezium/pom.xml"), func(dir string) {
		harness.CopyFiles(t, dir, "debezium/pom.xml")
		harness.Command(t, harness.InstallPatience, dir, nil, "mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=lib")
	})
	d := &debezium{
		t: t, dir: t.TempDir(), lines: make(chan string, 1<<16), byShard: newReplica(), asOne: newReplica(),
		lives: map[string]int{}, streaming: map[string]bool{}, weary: map[string]bool{},
	}
	var err error
	if d.login, err = pgconn.ParseConfig(dsn); err != nil {
		t.Fatal(err)
	}
	log, err := os.Create(filepath.Join(d.dir, "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	java := exec.CommandContext(t.Context(), "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
		"-cp", filepath.Join(installed, "lib/*"), "debezium/App.java")
	java.Stderr = log
	if d.commands, err = java.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := java.StdoutPipe()
	if err == nil {
		err = java.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(d.lines)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			d.lines <- lines.Text()
		}
	}()
	t.Cleanup(func() {
		for range d.lines { // the end of the test has killed the JVM
		}
		_ = java.Wait()
		if t.Failed() {
			t.Logf("Debezium's log:\n%s", harness.ReadFile(t, log.Name()))
		}
	})
	return d
}

func (d *debezium) start(name, settings string) {
	database := d.login.Database
	if name != "all" {
		database += "@" + name
	}
	d.lives[name]++
	delete(d.streaming, name)
	fmt.Fprintln(d.commands, "start", name, "connector.class=io.debezium.connector.postgresql.PostgresConnector",
		"database.hostname="+d.login.Host, fmt.Sprint("database.port=", d.login.Port), "database.user="+d.login.User, "database.password="+d.login.Password,
		"database.dbname="+database, "slot.name=shop_"+name, "topic.prefix="+name, "offset.storage.file.filename="+filepath.Join(d.dir, name),
		debeziumNeeds, debeziumHurries, settings)
}

func (d *debezium) stop(name string) { fmt.Fprintln(d.commands, "stop", name) }

// await takes events until done reports true. It asks every 50 ms.
func (d *debezium) await(what string, done func() bool) {
	d.t.Helper()
	if !d.takeUntil(done) {
		d.t.Fatalf("%s: not within %v, or the JVM has ended", what, patience)
	}
}

// awaitRows takes events until they give the rows, in both ways.
func (d *debezium) awaitRows(when string, want map[string]string) {
	d.t.Helper()
	if !d.takeUntil(func() bool { return maps.Equal(d.byShard.rows, want) && maps.Equal(d.asOne.rows, want) }) {
		d.t.Fatalf("%s (-tables +events)\nby shard: %s\nas one: %s", when, cmp.Diff(want, d.byShard.rows), cmp.Diff(want, d.asOne.rows))
	}
}

func (d *debezium) takeUntil(done func() bool) bool {
	d.t.Helper()
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		for waiting := true; waiting; {
			select {
			case line, open := <-d.lines:
				if !open {
					return false
				}
				d.take(line)
			default:
				waiting = false
			}
		}
		if done() {
			return true
		}
	}
	return false
}

func (d *debezium) take(line string) {
	d.t.Helper()
	name, text, _ := strings.Cut(line, " ")
	e := event{connector: name}
	if err := json.Unmarshal([]byte(text), &e); err != nil {
		d.t.Fatalf("%s: %v", line, err)
	}
	if e.Op == "" { // a heartbeat
		return
	}
	if e.Op != "r" {
		d.streaming[name] = true
	}
	if e.After.Mood == "weary" {
		d.weary[name] = true
	}
	to := d.byShard
	if name == "all" {
		to = d.asOne
		if e.Op != "r" && e.Source.LSN%2 == 0 {
			d.t.Fatalf("a change has an even position, which may also be the end of a transaction:\n%s", line)
		}
	}
	if err := to.apply(e, d.lives[name]); err != nil {
		d.t.Fatalf("%v:\n%s", err, line)
	}
}

// event is a change as Debezium tells it. Op is r for a row of the snapshot, or c, u or d.
type event struct {
	connector     string
	Op            string
	Before, After struct {
		UserID      int64 `json:"user_id"`
		ID, Version int64
		Mood        string
	}
	Source struct {
		Table string
		LSN   uint64
	}
}

// replica is what a consumer makes of events.
type replica struct {
	rows     map[string]string // as shop.rows gives them
	versions map[string]int64  // the highest one of each key; -1 after its deletion
	seen     map[event]int     // in which life of its connector
}

func newReplica() replica {
	return replica{map[string]string{}, map[string]int64{}, map[event]int{}}
}

// apply fails for an event that is not the next one of its key. A connector may repeat an event of an earlier life, with the same position.
func (r replica) apply(e event, life int) error {
	row := e.After
	if e.Op == "d" {
		row = e.Before
	}
	key := fmt.Sprint(e.Source.Table, " ", row.UserID+row.ID)
	if r.rows[key] = fmt.Sprint(row.Version, " ", row.Mood); e.Op == "d" {
		delete(r.rows, key)
		row.Version = -1
	}
	earlier, had := r.seen[e], r.versions[key]
	if r.seen[e] = life; earlier != 0 && earlier < life {
		return nil
	}
	r.versions[key] = row.Version
	follows := map[string]bool{"r": had == 0, "c": had == 0 && row.Version == 1, "u": had > 0 && row.Version == had+1, "d": had > 0}
	if !follows[e.Op] {
		return fmt.Errorf("%s had version %d, and the next event is", key, had)
	}
	return nil
}
