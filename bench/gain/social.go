package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5/pgxpool"
)

const socialSchema = `
CREATE TABLE users (id bigserial PRIMARY KEY, email text NOT NULL UNIQUE, name text NOT NULL);
CREATE TABLE posts (id bigserial PRIMARY KEY, user_id bigint NOT NULL REFERENCES users, body text NOT NULL, created_at timestamptz NOT NULL DEFAULT now());
CREATE INDEX ON posts (user_id, id);
CREATE TABLE follows (user_id bigint REFERENCES users, followed_id bigint REFERENCES users, PRIMARY KEY (user_id, followed_id));
CREATE INDEX ON follows (followed_id);
CREATE TABLE likes (user_id bigint REFERENCES users, post_id bigint REFERENCES posts ON DELETE CASCADE, PRIMARY KEY (user_id, post_id));
CREATE INDEX ON likes (post_id)`

// socialFollows is how many others a user follows at first. A feed really needs the shards of all of them.
const socialFollows = 4

// social is a social network, written as for one PostgreSQL. Most of its requests concern the rows of other users.
type social struct {
	pool    *pgxpool.Pool
	members []member
}

type member struct {
	id      int64
	lasting [2]int64 // posts of the set-up that others may open and like at any time
	passing []int64  // posts that their author may delete
}

func installSocial(context.Context, string) (startFunc, error) {
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		pool, err := pgxpool.New(ctx, dsn+"&pool_max_conns=16")
		if err != nil {
			return nil, err
		}
		s := &social{pool: pool, members: make([]member, users)}
		if _, err := pool.Exec(ctx, socialSchema); err != nil {
			return nil, errors.Join(err, s.stop())
		}
		return s, nil
	}, nil
}

func (s *social) stop() error {
	s.pool.Close()
	return nil
}

func (s *social) setUp() []step {
	steps := []step{
		{inTurn: true, do: func(ctx context.Context, u user) error {
			return s.pool.QueryRow(ctx, "INSERT INTO users (email, name) VALUES ($1, $2) RETURNING id", u.email(),
				fmt.Sprint("User ", u.index)).Scan(&s.members[u.index].id)
		}},
		{do: func(ctx context.Context, u user) error {
			m := &s.members[u.index]
			for range len(m.lasting) + 1 {
				if err := s.post(ctx, u); err != nil {
					return err
				}
			}
			m.passing = m.passing[copy(m.lasting[:], m.passing):]
			return nil
		}},
		{do: s.like},
		{do: func(ctx context.Context, u user) error { return s.likePost(ctx, u, s.other(u).passing[0]) }},
	}
	for range socialFollows {
		steps = append(steps, step{do: s.follow})
	}
	return steps
}

func (s *social) mix() []request {
	mix := []request{
		{"feed", 25, func(ctx context.Context, u user) error {
			return s.needRows(ctx,
				`SELECT p.id, p.body, p.created_at, a.name FROM follows f JOIN posts p ON p.user_id = f.followed_id JOIN users a ON a.id = p.user_id
				WHERE f.user_id = $1 ORDER BY p.id DESC LIMIT 20`, s.members[u.index].id)
		}},
		{"open a post", 20, func(ctx context.Context, u user) error {
			return s.needRows(ctx, "SELECT p.id, p.body, p.created_at, a.name FROM posts p JOIN users a ON a.id = p.user_id WHERE p.id = $1", s.postOfOther(u))
		}},
		{"like", 15, s.like},
		{"profile", 13, func(ctx context.Context, u user) error {
			return s.needRows(ctx, "SELECT id, body, created_at FROM posts WHERE user_id = $1 ORDER BY id DESC LIMIT 20", s.other(u).id)
		}},
		{"likes of a post", 10, func(ctx context.Context, u user) error {
			_, err := s.pool.Exec(ctx, "SELECT a.id, a.name FROM likes l JOIN users a ON a.id = l.user_id WHERE l.post_id = $1", s.postOfOther(u))
			return err
		}},
		{"post", 8, s.post},
		{"follow", 4, s.follow},
		{"edit a post", 3, func(ctx context.Context, u user) error {
			return s.needRows(ctx, "UPDATE posts SET body = $2 WHERE id = $1", pick(u, s.members[u.index].lasting[:]), "Edited")
		}},
		{"delete a post", 2, s.deletePost},
	}
	for i, r := range mix {
		mix[i].do = func(ctx context.Context, u user) error { // each request first loads its user
			if err := s.needRows(ctx, "SELECT id, email, name FROM users WHERE id = $1", s.members[u.index].id); err != nil {
				return err
			}
			return r.do(ctx, u)
		}
	}
	return mix
}

func (s *social) post(ctx context.Context, u user) error {
	m := &s.members[u.index]
	var id int64
	err := s.pool.QueryRow(ctx, "INSERT INTO posts (user_id, body) VALUES ($1, $2) RETURNING id", m.id, "Hello").Scan(&id)
	m.passing = append(m.passing, id)
	return err
}

// deletePost deletes the oldest post that may go. A user without one posts first.
func (s *social) deletePost(ctx context.Context, u user) error {
	m := &s.members[u.index]
	if len(m.passing) == 0 {
		if err := s.post(ctx, u); err != nil {
			return err
		}
	}
	id := m.passing[0]
	m.passing = m.passing[1:]
	return s.needRows(ctx, "DELETE FROM posts WHERE id = $1", id)
}

func (s *social) follow(ctx context.Context, u user) error {
	_, err := s.pool.Exec(ctx, "INSERT INTO follows (user_id, followed_id) VALUES ($1, $2) ON CONFLICT DO NOTHING", s.members[u.index].id, s.other(u).id)
	return err
}

func (s *social) like(ctx context.Context, u user) error { return s.likePost(ctx, u, s.postOfOther(u)) }

func (s *social) likePost(ctx context.Context, u user, post int64) error {
	_, err := s.pool.Exec(ctx, "INSERT INTO likes (user_id, post_id) VALUES ($1, $2) ON CONFLICT DO NOTHING", s.members[u.index].id, post)
	return err
}

func (s *social) other(u user) *member { return &s.members[u.other(len(s.members))] }

func (s *social) postOfOther(u user) int64 { return pick(u, s.other(u).lasting[:]) }

// needRows runs a statement that must find a row.
func (s *social) needRows(ctx context.Context, sql string, args ...any) error {
	tag, err := s.pool.Exec(ctx, sql, args...)
	if err == nil && tag.RowsAffected() == 0 {
		return fmt.Errorf("%s found no row for %v", sql, args)
	}
	return err
}
