package main

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"time"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

// music is the back end of a music platform in e2e/apps/music. Users manage their own projects, and open and play those of others.
type music struct {
	server  *harness.Application
	artists []artist
}

type artist struct {
	*client
	id       int
	projects [2]project // those of the set-up, which others know
	splits   int
}

type project struct {
	ID     string
	Tracks []struct{ ID int }
}

func installMusic(ctx context.Context, dir string) (startFunc, error) {
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		if out, err := harness.Run(ctx, harness.SetUpTime, dir, []string{"DATABASE_URL=" + dsn}, "node", "src/migrate.js"); err != nil {
			return nil, fmt.Errorf("migrate: %w\n%s", err, out)
		}
		server, err := harness.StartApplication(ctx, func(_, port string) []string {
			return []string{"DATABASE_URL=" + dsn, "PORT=" + port, "SCRYPT_COST=2"} // hashing passwords would take most of the time
		}, "node", filepath.Join(dir, "src/app.js"))
		return &music{server: server, artists: make([]artist, users)}, err
	}, apps.InstallMusic(ctx, dir)
}

func (m *music) stop() error { return m.server.Stop() }

func (m *music) setUp() []step {
	return []step{{inTurn: true, do: m.signUp}, {do: func(ctx context.Context, u user) error {
		a := &m.artists[u.index]
		for i := range a.projects {
			if err := m.createProject(ctx, u, &a.projects[i]); err != nil {
				return err
			}
		}
		return m.splitRoyalties(ctx, u)
	}}}
}

func (m *music) mix() []request {
	page := func(path string) action {
		return func(ctx context.Context, u user) error { return m.artists[u.index].get(ctx, path) }
	}
	return []request{
		{"play a track", 25, func(ctx context.Context, u user) error {
			track := pick(u, m.projectOfOther(u).Tracks)
			return m.artists[u.index].call(ctx, http.MethodPost, fmt.Sprintf("/tracks/%d/play", track.ID), object{"day": "2026-02-01"}, nil)
		}},
		{"open a project", 20, func(ctx context.Context, u user) error {
			return m.artists[u.index].get(ctx, "/projects/"+m.projectOfOther(u).ID)
		}},
		{"list own projects", 20, page("/projects")},
		{"profile", 9, page("/me")},
		{"analytics", 6, page("/analytics")},
		{"royalties", 5, page("/royalties")},
		{"edit a project", 4, func(ctx context.Context, u user) error {
			a := &m.artists[u.index]
			return a.call(ctx, http.MethodPatch, "/projects/"+pick(u, a.projects[:]).ID,
				object{"status": "mixing", "metadata": object{"bpm": 60 + u.IntN(100)}}, nil)
		}},
		{"create a project", 3, func(ctx context.Context, u user) error { return m.createProject(ctx, u, new(project)) }},
		{"change settings", 2, func(ctx context.Context, u user) error {
			return m.artists[u.index].call(ctx, http.MethodPatch, "/me/settings", object{"volume": u.IntN(10)}, nil)
		}},
		{"log in", 2, func(ctx context.Context, u user) error {
			return m.artists[u.index].call(ctx, http.MethodPost, "/login", object{"email": u.email(), "password": "secret"}, nil)
		}},
		{"release a project", 1, func(ctx context.Context, u user) error {
			a := &m.artists[u.index]
			return a.call(ctx, http.MethodPost, "/projects/"+pick(u, a.projects[:]).ID+"/releases", object{"title": "LP", "releaseDate": "2026-03-01"}, nil)
		}},
		{"split royalties", 1, m.splitRoyalties},
		{"search all projects", 1, page("/search?q=night")},
		{"charts", 1, page("/tracks/top")},
	}
}

func (m *music) signUp(ctx context.Context, u user) error {
	a := &m.artists[u.index]
	a.client = newClient(m.server.URL, "")
	var created struct{ ID int }
	err := a.call(ctx, http.MethodPost, "/signup", object{"email": u.email(), "password": "secret", "displayName": fmt.Sprint("Artist ", u.index)}, &created)
	a.id = created.ID
	return err
}

func (m *music) createProject(ctx context.Context, u user, created *project) error {
	tracks := make([]object, 1+u.IntN(4))
	for i := range tracks {
		tracks[i] = object{"title": fmt.Sprint("Track ", i+1), "durationMs": 180_000}
	}
	title := pick(u, []string{"Night drive", "Running songs", "Acoustic", "Beats", "Demo"})
	return m.artists[u.index].call(ctx, http.MethodPost, "/projects", object{"title": title, "tracks": tracks}, created)
}

// splitRoyalties shares the next month's income of an own track with another user.
func (m *music) splitRoyalties(ctx context.Context, u user) error {
	a := &m.artists[u.index]
	a.splits++
	return a.call(ctx, http.MethodPost, "/royalties/split", object{
		"trackId": pick(u, pick(u, a.projects[:]).Tracks).ID, "amount": 100,
		"period": time.Date(2026, time.Month(a.splits), 1, 0, 0, 0, 0, time.UTC).Format(time.DateOnly),
		"shares": map[int]int{a.id: 60, m.artists[u.other(len(m.artists))].id: 40},
	}, nil)
}

func (m *music) projectOfOther(u user) project {
	return pick(u, m.artists[u.other(len(m.artists))].projects[:])
}
