package settings

import (
	"context"
	"maps"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/parameters"
	"shardproxy/topology"
)

// LogIn makes the settings of the startup message the session's own.
func (s *Keeper) LogIn(ctx context.Context, base *backend.Settings) error {
	return s.params.StartWith(ctx, base, s.checkSettings)
}

// checkSettings lets a shard check the settings and say what they become.
func (s *Keeper) checkSettings(ctx context.Context, settings *backend.Settings) (*cluster.Login, error) {
	params := s.params.Defaults.Params
	reports := make(map[string]string, len(parameters.Reportable))
	for _, name := range parameters.Reportable {
		if v, ok := params[name]; ok {
			reports[name] = v
		}
	}
	if len(settings.All()) == 0 {
		return &cluster.Login{Settings: settings, Reports: reports}, nil
	}
	s.params.Apply(settings)
	b, err := s.branches.Use(ctx, s.branches.Home.AnyShard())
	if err != nil {
		if e := s.fanout.ErrorFor(err); e != nil {
			return nil, e
		}
		return nil, err
	}
	b.Silent = true // the client gets all parameters together, in the greeting
	defer func() {
		b.Silent = false // with session pooling, the session keeps the backend
		s.branches.Release()
	}()
	if err := b.Receive(); err != nil {
		b.Conn.Broken = true
		if e := s.fanout.ErrorFor(err); e != nil {
			return nil, e
		}
		return nil, err
	}
	names := slices.Collect(maps.Keys(reports))
	for _, e := range settings.All() {
		names = append(names, e.Name)
	}
	columns := make([]string, len(names))
	for i, name := range names {
		columns[i] = "pg_catalog.current_setting(" + topology.Literal(name) + ")"
	}
	rows, err := b.Run("SELECT " + strings.Join(columns, ", "))
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		value := rows[0][i]
		if _, ok := reports[name]; ok {
			reports[name] = value
		}
		if _, ok := settings.Get(name); ok {
			settings = settings.With(name, value)
		}
	}
	s.params.Apply(settings)
	b.Conn.Settings = s.params.ForBackend(b.Conn, settings)
	return &cluster.Login{Settings: settings, Reports: reports}, nil
}
