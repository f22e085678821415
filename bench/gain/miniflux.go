package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/jackc/pgx/v5"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

// miniflux is the feed reader Miniflux, used through its API as its mobile clients do.
type miniflux struct {
	server  *harness.Application
	site    *httptest.Server
	conn    *pgx.Conn // for sign-ups
	readers []reader
}

type reader struct {
	*client
	feeds, entries []int // ids
}

func installMiniflux(ctx context.Context, _ string) (startFunc, error) {
	dir, err := apps.InstallMiniflux(ctx)
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		// By default Miniflux keeps one idle connection. One PostgreSQL would pay for its logins, and pooling would count as gain.
		server, err := apps.StartMiniflux(ctx, dir, dsn, "DATABASE_MIN_CONNS=20")
		if err != nil {
			return nil, err
		}
		conn, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return nil, errors.Join(err, server.Stop())
		}
		return &miniflux{server: server, site: httptest.NewServer(apps.FeedSite()), conn: conn, readers: make([]reader, users)}, nil
	}, err
}

func (m *miniflux) stop() error {
	defer m.site.Close()
	return errors.Join(m.conn.Close(context.Background()), m.server.Stop())
}

// setUp subscribes in turn too, because Miniflux fails to store the same new icon twice at once.
func (m *miniflux) setUp() []step {
	return []step{{inTurn: true, do: m.signUp}, {inTurn: true, do: m.subscribe}}
}

func (m *miniflux) mix() []request {
	page := func(path string) action {
		return func(ctx context.Context, u user) error { return m.readers[u.index].get(ctx, path) }
	}
	onFeed := func(method, path string) action {
		return func(ctx context.Context, u user) error {
			r := &m.readers[u.index]
			return r.call(ctx, method, fmt.Sprintf(path, pick(u, r.feeds)), nil, nil)
		}
	}
	onEntry := func(method, path string) action {
		return func(ctx context.Context, u user) error {
			r := &m.readers[u.index]
			return r.call(ctx, method, fmt.Sprintf(path, pick(u, r.entries)), nil, nil)
		}
	}
	return []request{
		{"list unread entries", 20, page("/v1/entries?status=unread&direction=desc&limit=20")},
		{"mark an entry as read", 20, func(ctx context.Context, u user) error {
			r := &m.readers[u.index]
			return r.call(ctx, http.MethodPut, "/v1/entries", object{"entry_ids": []int{pick(u, r.entries)}, "status": "read"}, nil)
		}},
		{"read an entry", 15, onEntry(http.MethodGet, "/v1/entries/%d")},
		{"list the entries of a feed", 10, onFeed(http.MethodGet, "/v1/feeds/%d/entries?limit=20")},
		{"counters", 10, page("/v1/feeds/counters")},
		{"refresh a feed", 8, onFeed(http.MethodPut, "/v1/feeds/%d/refresh")},
		{"star an entry", 5, onEntry(http.MethodPut, "/v1/entries/%d/star")},
		{"list feeds", 5, page("/v1/feeds")},
		{"list categories", 3, page("/v1/categories?counts=true")},
		{"list starred entries", 3, page("/v1/entries?starred=true&limit=20")},
		{"mark a feed as read", 1, onFeed(http.MethodPut, "/v1/feeds/%d/mark-all-as-read")},
	}
}

// signUp writes the rows of a new user with an API key. Miniflux itself would hash passwords for longer than all the rest takes.
func (m *miniflux) signUp(ctx context.Context, u user) error {
	token := fmt.Sprintf("%016x", u.Uint64())
	m.readers[u.index].client = newClient(m.server.URL, token)
	var id int
	if err := m.conn.QueryRow(ctx, "INSERT INTO users (username, password) VALUES ($1, '') RETURNING id", u.email()).Scan(&id); err != nil {
		return err
	}
	_, err := m.conn.Exec(ctx, fmt.Sprintf(`INSERT INTO categories (user_id, title) VALUES (%d, 'All'); INSERT INTO integrations (user_id) VALUES (%[1]d);
		INSERT INTO api_keys (user_id, token, description) VALUES (%[1]d, '%[2]s', 'phone')`, id, token))
	return err
}

// subscribe adds two feeds, of which one in five is a podcast.
func (m *miniflux) subscribe(ctx context.Context, u user) error {
	r := &m.readers[u.index]
	for i := range 2 {
		kind := "blogs"
		if u.IntN(5) == 0 {
			kind = "podcasts"
		}
		var feed struct {
			ID int `json:"feed_id"`
		}
		if err := r.call(ctx, http.MethodPost, "/v1/feeds", object{"feed_url": fmt.Sprintf("%s/%s/%d-%d", m.site.URL, kind, u.index, i)}, &feed); err != nil {
			return err
		}
		r.feeds = append(r.feeds, feed.ID)
	}
	var list struct {
		IDs []int `json:"entry_ids"`
	}
	if err := r.call(ctx, http.MethodGet, "/v1/entries/ids", nil, &list); err != nil {
		return err
	}
	if r.entries = list.IDs; len(r.entries) == 0 {
		return errors.New("the new feeds have no entries")
	}
	return nil
}
