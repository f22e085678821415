package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
)

const postsPerUser = 10

// setUp returns the statements that create and fill the tables. The first post of each user has a tag and three comments.
func setUp(users int) []string {
	return []string{
		"CREATE TABLE users (id bigserial PRIMARY KEY, email text NOT NULL UNIQUE, name text NOT NULL, posts int NOT NULL DEFAULT 0)",
		"CREATE TABLE posts (id bigserial PRIMARY KEY, user_id bigint NOT NULL REFERENCES users, title text NOT NULL, views int NOT NULL DEFAULT 0)",
		"CREATE TABLE tags (post_id bigint REFERENCES posts, name text, PRIMARY KEY (post_id, name))",
		"CREATE TABLE comments (id bigserial PRIMARY KEY, user_id bigint NOT NULL REFERENCES users, post_id bigint NOT NULL REFERENCES posts, body text)",
		"CREATE TABLE docs (id uuid PRIMARY KEY, user_id bigint NOT NULL REFERENCES users, body text NOT NULL)",
		"CREATE INDEX ON posts (user_id); CREATE INDEX ON comments (post_id)",
		fmt.Sprintf("INSERT INTO users (email, name) SELECT i || '@example.com', 'User ' || i FROM generate_series(1, %d) i", users),
		fmt.Sprintf("INSERT INTO posts (user_id, title) SELECT (i - 1) %% %d + 1, 'Post ' || i FROM generate_series(1, %d) i", users, users*postsPerUser),
		fmt.Sprintf("INSERT INTO tags (post_id, name) SELECT i, 'first' FROM generate_series(1, %d) i", users),
		fmt.Sprintf("INSERT INTO comments (user_id, post_id, body) SELECT i %% %d + 1, (i + 2) / 3, 'Nice' FROM generate_series(1, 3 * %[1]d) i", users),
		fmt.Sprintf("INSERT INTO docs SELECT md5(i::text)::uuid, i, 'Text' FROM generate_series(1, %d) i", users),
	}
}

// transaction is one row of the table. client.run replaces the variables of its statements.
type transaction struct {
	name, title string
	statements  []string
}

func transactions() []transaction {
	const (
		listPosts  = "SELECT id, title FROM posts WHERE user_id = $user ORDER BY id DESC LIMIT 10"
		insertPost = "INSERT INTO posts (user_id, title) VALUES ($user, 'Hello') RETURNING id"
		insertDoc  = "INSERT INTO docs (id, user_id, body) VALUES ('$uuid', $user, 'Text')"
		insertTag  = "INSERT INTO tags (post_id, name) VALUES ($returned, "
	)
	return []transaction{
		{"list", "a user's posts", []string{listPosts}},
		{"read", "read by id", []string{"SELECT id, user_id, title FROM posts WHERE id = $post"}},
		{"update", "update by id", []string{"UPDATE posts SET views = views + 1 WHERE id = $post"}},
		{"join", "three comments with their authors", []string{
			"SELECT c.body, u.name FROM comments c JOIN users u ON u.id = c.user_id WHERE c.post_id = $firstPost",
		}},
		{"insert", "insert a post", []string{insertPost}},
		{"uuid", "insert with the application's UUID", []string{insertDoc}},
		{"upsert", "the same, `ON CONFLICT DO NOTHING`", []string{insertDoc + " ON CONFLICT DO NOTHING"}},
		{"signup", "sign-up", []string{"INSERT INTO users (email, name) VALUES ('$uuid@example.com', 'New') RETURNING id"}},
		{"tags", "`BEGIN`, a post, three tags, a counter, `COMMIT`", []string{
			"BEGIN", insertPost, insertTag + "'a')", insertTag + "'b')", insertTag + "'c')", "UPDATE users SET posts = posts + 1 WHERE id = $user", "COMMIT",
		}},
		{"comment", "comment on another user's post", []string{"INSERT INTO comments (user_id, post_id, body) VALUES ($user, $post, 'Nice') RETURNING id"}},
		{"delete", "insert a post, and delete it", []string{insertPost, "DELETE FROM posts WHERE id = $returned"}},
		{"setting", "`BEGIN`, `set_config`, a user's posts, `COMMIT`", []string{
			"BEGIN", "SELECT set_config('app.user_id', '$user', true)", listPosts, "COMMIT",
		}},
	}
}

// client is one connection. It sends each statement by itself, with literals, by the simple protocol.
type client struct {
	conn   *pgconn.PgConn
	random *rand.Rand
	users  int
}

// run runs a transaction so many times. A statement that finds or writes no row would be too cheap, and is an error.
func (c client) run(ctx context.Context, t transaction, times int) error {
	for range times {
		id := fmt.Sprintf("%016x%016x", c.random.Uint64(), c.random.Uint64())
		values := map[string]string{
			"user":      strconv.Itoa(1 + c.random.IntN(c.users)),
			"firstPost": strconv.Itoa(1 + c.random.IntN(c.users)),
			"post":      strconv.Itoa(1 + c.users + c.random.IntN(c.users*(postsPerUser-1))), // first posts keep their three comments
			"uuid":      id[:8] + "-" + id[8:12] + "-" + id[12:16] + "-" + id[16:20] + "-" + id[20:],
		}
		for _, statement := range t.statements {
			sql := os.Expand(statement, func(name string) string { return values[name] })
			results, err := c.conn.Exec(ctx, sql).ReadAll()
			if err != nil {
				return fmt.Errorf("%s: %w", sql, err)
			}
			if tag := results[0].CommandTag; tag.RowsAffected() == 0 && tag.String() != sql { // BEGIN and COMMIT are their own tags
				return fmt.Errorf("%s: the answer is %s", sql, tag)
			}
			if rows := results[0].Rows; len(rows) > 0 {
				values["returned"] = string(rows[0][0])
			}
		}
	}
	return nil
}
