package admin

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"shardproxy/operate/join"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// backup is a Restorer whose shard s2 was restored from a backup.
type backup struct {
	restored bool
	who      catalog.Actor
}

func (b *backup) PlanRestore(_ context.Context, shard string) ([]join.RestoreNote, error) {
	if shard != "s2" || b.restored {
		return nil, &join.Refusal{Code: "55000", Message: "shard " + shard + " is sound", Hint: "look"}
	}
	return []join.RestoreNote{
		{What: join.RestoreDeleted, Object: "public.users", Rows: 5, Detail: "gone"}, {What: join.RestoreLost, Rows: -1, Detail: "writes"},
	}, nil
}

func (b *backup) Restore(ctx context.Context, shard string, who catalog.Actor, note func(string)) (*topology.Snapshot, []join.RestoreNote, error) {
	notes, err := b.PlanRestore(ctx, shard)
	if err != nil {
		return nil, nil, err
	}
	note("it has begun")
	b.restored, b.who = true, who
	return nil, notes[1:], nil
}

func (b *backup) KeptOut(string) error {
	if b.restored {
		return nil
	}
	return errors.New("restored")
}

func TestRestoreShard(t *testing.T) {
	var log bytes.Buffer
	cfg, b := testConfig(), &backup{}
	cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	bare := connect(t, startConsole(t, cfg), "root")
	if got := run(t, bare, "RESTORE SHARD s2"); !strings.HasPrefix(got, "0A000 ") {
		t.Errorf("RESTORE SHARD without a catalog = %s, want 0A000", got)
	}
	cfg.Restorer = b
	c := startConsole(t, cfg)
	root := connectListening(t, c, "root")
	for _, test := range []struct{ sql, want string }{
		{"PLAN RESTORE SHARD s2", "deleted public.users 5 gone, lost   writes"},
		{"RESTORE SHARD s1", "55000 shard s1 is sound"},
		{"RESTORE SHARD", "42601 RESTORE SHARD: the name of the shard is missing"},
		{"RESTORE SHARD s2 s3", "42601 RESTORE SHARD: s3 is too much"},
		{"BEGIN; RESTORE SHARD s2", "25001 RESTORE SHARD cannot run inside a transaction block"},
		{"ROLLBACK", ""},
		{"restore shard s2", "NOTICE lost   writes"},
		{"RESTORE SHARD s2", "55000 shard s2 is sound"},
	} {
		if got := run(t, root, test.sql); got != test.want {
			t.Errorf("%s =\n     %s\nwant %s", test.sql, got, test.want)
		}
	}
	if b.who.User != "root" || !strings.Contains(log.String(), `command="RESTORE SHARD s2"`) {
		t.Errorf("RESTORE SHARD was done by %v, want root, and a line in the log:\n%s", b.who, log.String())
	}
	watcher := connect(t, c, "watcher")
	if got := run(t, watcher, "PLAN RESTORE SHARD s2"); !strings.HasPrefix(got, "55000 ") {
		t.Errorf("PLAN RESTORE SHARD as a stats user = %s, want 55000", got)
	}
	if got := run(t, watcher, "RESTORE SHARD s2"); !strings.HasPrefix(got, "42501 ") {
		t.Errorf("RESTORE SHARD as a stats user = %s, want 42501", got)
	}
}
