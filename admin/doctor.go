package admin

import (
	"context"
	"errors"
	"time"

	"shardproxy/admin/form"
	"shardproxy/operate/doctor"
	"shardproxy/wire"
)

const doctorColumns = "check subject status detail hint"

// doctors returns the verbs that examine the whole cluster. DOCTOR DEEP reads all tables of all shards, which is a
// load, so only admins may use it. The longer names come first, because DOCTOR would match them too.
func doctors() []verb {
	return []verb{
		{
			name: "DOCTOR DEEP", help: "what DOCTOR looks at, and all rows of all tables: whether they are on their shard, and reference tables alike",
			role: RoleAdmin, fields: fields(doctorColumns), read: readDoctor(doctor.Deep),
		},
		{
			name: "DOCTOR CLEAN", help: "what DOCTOR looks at, and remove what moves that are not under way have left: " +
				"replication slots, publications, progress",
			role: RoleAdmin, fields: fields(doctorColumns), alone: true, read: readDoctor(doctor.Clean),
		},
		{
			name: "DOCTOR", help: "look at catalog, proxies, shards, schemas and fences, and say what is wrong",
			role: RoleStats, fields: fields(doctorColumns), read: readDoctor(doctor.Look),
		},
		{
			name: new(form.SchemaDiff).Name(), args: "[shard shard]",
			help: "what is not alike in the schemas of the shards: of all and the first one, or of two",
			role: RoleStats, fields: fields("shard kind object difference status"), read: readSchemaDiff,
		},
	}
}

func readDoctor(care doctor.Care) func(a *arguments) (reply, *wire.Error) {
	return func(a *arguments) (reply, *wire.Error) {
		return func(ctx context.Context, s *session) ([][]any, *wire.Error) { return s.examine(ctx, care) }, a.done()
	}
}

// examine returns a row for each finding of the doctor.
func (s *session) examine(ctx context.Context, care doctor.Care) ([][]any, *wire.Error) {
	if s.console.cfg.Doctor == nil {
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "this proxy has no doctor")
	}
	from := time.Now()
	var rows [][]any
	err := s.patiently(ctx, func(ctx context.Context) (err error) {
		rows, err = s.console.examiner.examine(ctx, care)
		return err
	})
	switch {
	case errors.Is(err, doctor.ErrBusy):
		return nil, wire.Errorf(wire.CodeLockNotAvailable, "%v", err).WithHint("Somebody else has asked this proxy. Ask again, or another one.")
	case err != nil:
		return nil, wire.Errorf(wire.CodeQueryCanceled, "the examination was ended after %v: %v", time.Since(from).Round(time.Second), err)
	}
	return rows, nil
}

func readSchemaDiff(a *arguments) (reply, *wire.Error) {
	shards := take[form.SchemaDiff](a).Shards
	return func(ctx context.Context, s *session) ([][]any, *wire.Error) { return s.schemaDiff(ctx, shards) }, a.done()
}

// schemaDiff returns a row for each difference.
func (s *session) schemaDiff(ctx context.Context, shards []string) (rows [][]any, refused *wire.Error) {
	compare := s.console.cfg.Schemas
	if compare == nil {
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "this proxy has no doctor")
	}
	var found []doctor.SchemaDifference
	err := s.patiently(ctx, func(ctx context.Context) (err error) {
		found, err = compare(ctx, shards...)
		return err
	})
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return nil, wire.Errorf(wire.CodeQueryCanceled, "the schemas were not compared to the end: %v", err)
	case err != nil:
		return nil, wire.Errorf(wire.CodeUndefinedObject, "%v", err).WithHint("SHOW SHARDS lists them.")
	}
	for _, d := range found {
		switch {
		case d.Err != nil:
			rows = append(rows, []any{d.Shard, nil, nil, "the schema cannot be read: " + d.Err.Error(), doctor.Error.String()})
		case d.Lesser():
			rows = append(rows, []any{d.Shard, d.Kind, d.Name, d.What, doctor.Warning.String()})
		default:
			rows = append(rows, []any{d.Shard, d.Kind, d.Name, d.What, doctor.Error.String()})
		}
	}
	return rows, nil
}

// driftMetrics returns the metrics about the schemas of the shards that this proxy looks after. The sum over all
// proxies covers all shards.
func driftMetrics() []metric {
	return []metric{
		gauge("schema_checked_shards", "Shards whose schema this proxy has looked at.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(len(p.drift))) }),
		gauge("schema_drift_shards", "Shards whose schema differs from the one that statements are planned with: see DOCTOR.", nil,
			func(p *picture, emit func(float64, ...string)) {
				n := 0
				for i := range p.drift {
					if len(p.drift[i].Differences) > 0 {
						n++
					}
				}
				emit(float64(n))
			}),
		gauge("schema_unread_shards", "Shards whose schema could not be read.", nil,
			func(p *picture, emit func(float64, ...string)) {
				n := 0
				for i := range p.drift {
					if p.drift[i].Err != nil {
						n++
					}
				}
				emit(float64(n))
			}),
		gauge("schema_checked_timestamp_seconds", "When the shard was looked at whose last look is longest ago.", nil,
			func(p *picture, emit func(float64, ...string)) {
				var oldest time.Time
				for i := range p.drift {
					if at := p.drift[i].Checked; oldest.IsZero() || at.Before(oldest) {
						oldest = at
					}
				}
				if !oldest.IsZero() {
					emit(float64(oldest.UnixMilli()) / 1000)
				}
			}),
	}
}
