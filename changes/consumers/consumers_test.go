package consumers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/changes/slots"
	"shardproxy/internal/pgtest"
	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

func TestMain(m *testing.M) { os.Exit(pgtest.Main(m)) }

// world is a cluster whose three shards are databases of one server. Consumer "one" reads one stream, and "each" a stream for each shard.
type world struct {
	*Cluster
	t    *testing.T
	pg   *pgtest.Server
	snap *topology.Snapshot
	down string // this shard does not answer
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, pg: pgtest.Start(t, pgtest.Options{Settings: map[string]string{"max_replication_slots": "20"}})}
	content := topology.Content{Cluster: "c", Epoch: 1, Ranges: topology.EqualRanges(3)}
	for _, name := range []string{"s1", "s2", "s3"} {
		w.pg.Exec(t, "postgres", "CREATE DATABASE "+name)
		content.Shards = append(content.Shards, topology.Shard{Name: name, Nodes: []topology.Node{{Host: w.pg.Host, Port: w.pg.Port, Database: name}}})
		if err := slots.Install(t.Context(), w.query(name)); err != nil {
			t.Fatal(err)
		}
	}
	snap, err := topology.New(content)
	if err != nil {
		t.Fatal(err)
	}
	w.snap = snap.WithSchema(&topology.Schema{Streamed: true})
	w.Cluster = &Cluster{
		Map: func() *topology.Snapshot { return w.snap },
		OnPrimary: func(ctx context.Context, shard *topology.Shard, f func(inspect.Query) error) error {
			if shard.Name == w.down {
				return errors.New("down")
			}
			conn, err := pgconn.Connect(ctx, w.pg.DSN(shard.Name))
			if err != nil {
				return err
			}
			defer conn.Close(ctx)
			return f(inspect.Over(conn))
		},
	}
	if err := slots.Create(t.Context(), w.query("s1"), &slots.Stream{Name: "one"}); err != nil {
		t.Fatal(err)
	}
	w.create("s1", "one", "each_s1")
	w.create("s2", "one_s2", "each_s2")
	w.create("s3", "one_s3", "each_s3")
	return w
}

func (w *world) query(shard string) inspect.Query {
	return inspect.Over(w.pg.Connect(w.t, shard).PgConn())
}

func (w *world) create(shard string, names ...string) {
	for _, name := range names {
		w.pg.Exec(w.t, shard, "SELECT pg_create_logical_replication_slot('"+name+"', 'pgoutput')")
	}
}

// startReader reads a replication slot, and confirms nothing.
func (w *world) startReader(shard, slot string) {
	conn, err := pgconn.Connect(w.t.Context(), w.pg.DSN(shard)+"&replication=database")
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = conn.Conn().Close() })
	conn.Frontend().SendQuery(&pgproto3.Query{String: "START_REPLICATION SLOT " + slot + " LOGICAL 0/0 (proto_version '1', publication_names 'p')"})
	if err := conn.Frontend().Flush(); err != nil {
		w.t.Fatal(err)
	}
	msg, err := conn.ReceiveMessage(w.t.Context())
	if _, ok := msg.(*pgproto3.CopyBothResponse); !ok {
		w.t.Fatalf("START_REPLICATION = %v, %v", msg, err)
	}
}

// fill writes some megabytes of log.
func (w *world) fill() {
	w.pg.Exec(w.t, "postgres", "SELECT pg_logical_emit_message(true, 'filler', repeat('x', 3000000)); SELECT pg_switch_wal()")
}

func (w *world) wantSlots(want string) {
	w.t.Helper()
	list, err := w.Slots(w.t.Context())
	if (err != nil) != (w.down != "") {
		w.t.Errorf("Slots: %v, while shard %q is down", err, w.down)
	}
	var got []string
	for _, s := range list {
		got = append(got, fmt.Sprintf("%s, %s, %s, %s, %s", s.Consumer, s.Kind, s.Shard, s.Name, s.State))
	}
	if diff := cmp.Diff(strings.Split(strings.ReplaceAll(want, "\t", ""), "\n"), got); diff != "" {
		w.t.Errorf("Slots (-want +got):\n%s", diff)
	}
}

func wantRefusal(t *testing.T, err error, code, text string) {
	t.Helper()
	if e, ok := errors.AsType[*wire.Error](err); !ok || e.Code != code || !strings.Contains(e.Message, text) {
		t.Errorf("the error is %v, want %s with %q", err, code, text)
	}
}

func TestListAndDrop(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.pg.Exec(t, "s1", "INSERT INTO shardproxy.streams VALUES ('pg_1_sync_2_3', 'one', '{}', '{}', '0/0')")
	w.create("s2", "pg_1_sync_2_3_s2", "foreign", "shardproxy_move_c_1")
	w.pg.Exec(t, "s2", "SELECT pg_create_logical_replication_slot('text_s2', 'test_decoding')")
	w.pg.Exec(t, "s1", "SELECT pg_drop_replication_slot('each_s1'), pg_drop_replication_slot('one')")
	w.startReader("s3", "each_s3")
	w.wantSlots(`each, per shard, s1, each_s1, missing
		each, per shard, s2, each_s2, idle
		each, per shard, s3, each_s3, reading
		foreign, other, s2, foreign, idle
		one, one stream, s1, one, missing
		one, one stream, s2, one_s2, idle
		one, first copy, s2, pg_1_sync_2_3_s2, idle
		one, one stream, s3, one_s3, idle
		text_s2, other, s2, text_s2, idle`)
	wantRefusal(t, w.Drop(ctx, "each"), "55006", "each_s3")
	wantRefusal(t, w.Drop(ctx, "foreign"), "42704", "no consumer")
	w.down = "s3"
	wantRefusal(t, w.Drop(ctx, "one"), "57P03", "shard s3 does not answer")
	w.wantSlots(`each, per shard, s1, each_s1, missing
		each, per shard, s2, each_s2, idle
		each, per shard, s3, each_s3, unknown
		foreign, other, s2, foreign, idle
		text_s2, other, s2, text_s2, idle`)
	w.down = ""
	if err := w.Drop(ctx, "one"); err != nil {
		t.Errorf("the second Drop = %v", err)
	}
	wantRefusal(t, w.Drop(ctx, "one"), "42704", "no consumer")
	if left, err := slots.Streams(ctx, w.query("s1")); len(left) > 0 || err != nil {
		t.Errorf("Streams = %v, %v after Drop, want none", left, err)
	}
}

func TestShardWaitsForConsumers(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	s2, s3 := &w.snap.Shards[1], &w.snap.Shards[2]
	w.create("s3", "foreign")
	_, err := w.AwaitConfirmed(ctx, s3, 0)
	wantRefusal(t, err, "55006", "each (idle), one (idle)")

	w.pg.Exec(t, "s2", "SELECT pg_drop_replication_slot('each_s2'), pg_drop_replication_slot('one_s2')")
	_, err = w.AwaitConfirmed(ctx, s2, time.Minute)
	wantRefusal(t, err, "55006", "shard s2: one (missing)")
	w.down = "s2"
	if _, err = w.AwaitConfirmed(ctx, s2, time.Minute); !errors.Is(err, ErrNoAnswer) {
		t.Errorf("AwaitConfirmed of a shard that is down = %v, want ErrNoAnswer", err)
	}

	confirming, stop := context.WithCancel(ctx)
	done, query := make(chan struct{}), w.query("s3")
	go func() {
		defer close(done)
		for sleep.For(confirming, lookAgain) == nil {
			_, _ = query(ctx, "SELECT pg_replication_slot_advance(s, pg_current_wal_lsn()) FROM unnest('{one_s3,each_s3}'::name[]) s")
		}
	}()
	list, err := w.AwaitConfirmed(ctx, s3, time.Minute)
	stop()
	if <-done; err != nil {
		t.Fatal(err)
	}
	w.startReader("s3", "one_s3")
	if left, err := w.Release(ctx, s3, list); err != nil || fmt.Sprint(left) != "[foreign]" {
		t.Errorf("Release = %v, %v, want only the foreign slot to be left", left, err)
	}
	if found := Read(ctx, query, "s3", false); len(found.Slots) != 1 {
		t.Errorf("after Release, the shard has %+v", found)
	}
}

func TestWatcher(t *testing.T) {
	w, ctx := newWorld(t), t.Context()
	w.create("s2", "foreign")
	w.pg.Exec(t, "s1", "SELECT pg_drop_replication_slot(s) FROM unnest('{one,each_s1,each_s2,each_s3,one_s3}'::name[]) s")
	w.startReader("s2", "one_s2")
	w.fill()
	w.create("s1", "one")
	w.create("s3", "one_s3")
	var log bytes.Buffer
	limits, mine := Limits{Alarm: 2 << 20}, true
	watcher := &Watcher{
		Cluster: w.Cluster, Limits: func() Limits { return limits }, Mine: func() bool { return mine }, Log: slog.New(slog.NewTextHandler(&log, nil)),
	}
	look := func(want string) {
		t.Helper()
		watcher.look(ctx)
		got := ""
		for _, s := range watcher.Summaries() {
			got += fmt.Sprintf("%s %v %v %q %v;", s.Consumer, s.Behind > 2<<20, s.Retained > 2<<20, s.Overfull, s.Gone)
		}
		if got != want {
			t.Errorf("Summaries = %s, want %s", got, want)
		}
	}
	look(`foreign true true "s2" [];one true true "s2" [];`)
	limits.Max = 2 << 20
	for range looksSpared {
		look(`foreign true true "s2" [];one true true "s2" [];`)
	}
	for range 2 {
		look(`foreign true true "s2" [];one false false "" [s2];`)
	}
	for _, want := range []string{`retained_alarm" consumer=one shard=s2`, `retained_max" consumer=one shard=s2`, `again" consumer=one shards=[s2]`} {
		if strings.Count(log.String(), want) != 1 {
			t.Errorf("the log has not once %s:\n%s", want, &log)
		}
	}

	w.pg.Exec(t, "postgres", "ALTER SYSTEM SET max_slot_wal_keep_size = 0")
	w.pg.Exec(t, "postgres", "SELECT pg_reload_conf()")
	for until := time.Now().Add(time.Minute); Read(ctx, w.query("s3"), "s3", false).Slots[0].State != Lost && time.Now().Before(until); {
		w.fill()
		w.pg.Exec(t, "postgres", "CHECKPOINT")
	}
	look(`foreign false false "" [s2];one false false "" [s1 s2 s3];`)

	w.OnPrimary = nil // no shard may be asked
	mine = false
	look("")
	mine, w.snap = true, w.snap.WithSchema(&topology.Schema{})
	look("")
}
