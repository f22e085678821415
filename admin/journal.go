package admin

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"shardproxy/proxy/replay"
	"shardproxy/wire"
)

// doneShown is how many completed schema changes are listed.
const doneShown = 10

// journalVerbs returns the verbs for schema changes that go in waves. Each answers with the list.
func journalVerbs() []verb {
	of := func(name, help string, role Role, work func(*replay.Journal, context.Context) error) verb {
		answer := func(ctx context.Context, s *session) ([][]any, *wire.Error) { return s.schemaChanges(ctx, work) }
		return verb{
			name: name, help: help, role: role, alone: role == RoleAdmin, fields: fields("change# committed state lacking# trouble statement"),
			read: func(a *arguments) (reply, *wire.Error) { return answer, a.done() },
		}
	}
	pause := func(paused bool) func(*replay.Journal, context.Context) error {
		return func(j *replay.Journal, ctx context.Context) error { return j.Pause(ctx, paused) }
	}
	return []verb{
		of("SCHEMA CHANGES", "the schema changes that go in waves, and how many shards lack each", RoleStats, (*replay.Journal).Refresh),
		of("SCHEMA PAUSE", "let no further shard apply schema changes, unless a statement needs that", RoleAdmin, pause(true)),
		of("SCHEMA RESUME", "end SCHEMA PAUSE", RoleAdmin, pause(false)),
		of("SCHEMA RETRY", "ask all shards now which schema changes they lack, and apply these", RoleAdmin, (*replay.Journal).Retry),
	}
}

func (s *session) schemaChanges(ctx context.Context, work func(*replay.Journal, context.Context) error) (rows [][]any, _ *wire.Error) {
	journal := s.console.cfg.Journal
	if journal == nil || !journal.Installed() {
		return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "the shards have no journal of schema changes").WithHint("Run shardctl upgrade first.")
	}
	err := s.patiently(ctx, func(ctx context.Context) error {
		if err := work(journal, ctx); err != nil {
			return err
		}
		state := journal.State()
		entries, err := journal.Entries(ctx, max(state.Done-doneShown, 0), state.Head)
		for i := 0; i < len(entries) && err == nil; i++ {
			e := entries[i]
			lacking, why := state.Lacking(e.Number)
			rows = append(rows, []any{
				e.Number, e.At.UTC().Format("2006-01-02 15:04:05Z"), changeState(state, e.Number), int64(lacking), orNull(why), e.Statement,
			})
		}
		return err
	})
	if err != nil {
		return nil, wire.Errorf(wire.CodeCannotConnectNow, "the journal on the first shard cannot be used: %v", err).WithHint("DOCTOR examines all shards.")
	}
	if journal.State().Paused {
		s.warn("shardctl schema resume ends that.", "schema changes are paused: a migration waits at its COMMIT")
	}
	return rows, nil
}

func changeState(state *replay.State, entry int64) string {
	switch {
	case entry <= state.Done:
		return "done"
	case state.Paused:
		return "paused"
	case entry <= state.Required:
		return "catching up"
	}
	return "applying"
}

// AddJournal adds the metric of schema changes that go in waves.
func AddJournal(r *prometheus.Registry, state func() *replay.State) {
	opts := prometheus.GaugeOpts{Name: "shardproxy_schema_lacking_shards", Help: "Shards that lack a committed schema change: see SCHEMA CHANGES."}
	r.MustRegister(prometheus.NewGaugeFunc(opts, func() float64 {
		now := state()
		shards, _ := now.Lacking(now.Head)
		return float64(shards)
	}))
}
