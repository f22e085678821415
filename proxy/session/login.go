package session

import (
	"context"
	"maps"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
)

// LogIn makes the settings of the startup message the session's own.
func (s *Core) LogIn(ctx context.Context, base *backend.Settings) error {
	name, named := base.Get("application_name")
	checked := base.Without("application_name") // any text will do, and many differ
	l, err := s.Parameters.Defaults.Logins.Of(checked, func() (*cluster.Login, error) { return s.askSettings(ctx, checked) })
	if err != nil {
		return err
	}
	if named {
		name = cleanASCII(name)
	}
	s.Parameters.reported, s.Parameters.application = l.Reports, name
	s.Parameters.Base = l.WithName(name)
	s.Parameters.Apply(s.Parameters.Base)
	return nil
}

// askSettings lets a shard check the settings and say what they become.
func (s *Core) askSettings(ctx context.Context, settings *backend.Settings) (*cluster.Login, error) {
	params := s.Parameters.Defaults.Params
	reports := make(map[string]string, len(Reportable))
	for _, name := range Reportable {
		if v, ok := params[name]; ok {
			reports[name] = v
		}
	}
	if len(settings.All()) == 0 {
		return &cluster.Login{Settings: settings, Reports: reports}, nil
	}
	s.Parameters.Apply(settings)
	l, err := s.Backends.Lane(ctx, s.Backends.AnyShard())
	if err != nil {
		if e := s.Planner.ErrorFor(err); e != nil {
			return nil, e
		}
		return nil, err
	}
	l.Silent = true // the client is told all of it at once
	defer func() { s.Control.ReleaseLanes() }()
	if err := s.Answers.Receive(l); err != nil {
		l.Conn.Broken = true
		if e := s.Planner.ErrorFor(err); e != nil {
			return nil, e
		}
		return nil, err
	}
	names := slices.Collect(maps.Keys(reports))
	for _, e := range settings.All() {
		names = append(names, e.Name)
	}
	for _, name := range names {
		value, err := s.Answers.Show(l, name)
		if err != nil {
			return nil, err
		}
		if _, ok := reports[name]; ok {
			reports[name] = value
		}
		if _, ok := settings.Get(name); ok {
			settings = settings.With(name, value)
		}
	}
	s.Parameters.Apply(settings)
	l.Conn.Settings = s.Parameters.ForBackend(l.Conn, settings)
	return &cluster.Login{Settings: settings, Reports: reports}, nil
}

// cleanASCII does to application_name what PostgreSQL does.
func cleanASCII(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c < 32 || c > 126 {
			b[i] = '?'
		}
	}
	return string(b)
}
