package flat

const schema = `
CREATE TABLE users (id bigserial PRIMARY KEY, email text NOT NULL UNIQUE);
CREATE TABLE posts (id bigserial PRIMARY KEY, user_id bigint NOT NULL REFERENCES users, body text);
CREATE TABLE notes (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), user_id bigint NOT NULL REFERENCES users, body text);
CREATE TABLE likes (user_id bigint REFERENCES users, post_id bigint REFERENCES posts ON DELETE CASCADE, PRIMARY KEY (user_id, post_id))`

// rows has the statements that give the parameters of a case their values, by the parameter's name.
var rows = map[string]string{
	"user":   "INSERT INTO users (email) VALUES (@email) RETURNING id",
	"fan":    "INSERT INTO users (email) VALUES ('fan of ' || @email::text) RETURNING id",
	"post":   "INSERT INTO posts (user_id) VALUES (@user) RETURNING id",
	"note":   "INSERT INTO notes (user_id) VALUES (@user) RETURNING id::text",
	"like":   "INSERT INTO likes VALUES (@fan, @post) RETURNING post_id",
	"number": "SELECT nextval('posts_id_seq')",
}

// Case is an everyday statement with its bounds.
type Case struct {
	Name          string
	ShardsMax     int
	StatementsMax int    // 0: only the shards are bounded
	needs         string // names in rows, in the order in which they are written
	sql           string
}

// Cases returns the everyday statements. A bound of 5 shards includes the shard of the one like that the post has.
func Cases() []Case {
	repeatable := func(sql string) string { return "BEGIN ISOLATION LEVEL REPEATABLE READ; " + sql + "; COMMIT" }
	return []Case{
		{"read by `user_id`", 1, 1, "user post", "SELECT * FROM posts WHERE user_id = @user"},
		{"`INSERT` with a serial id", 4, 9, "user", "INSERT INTO posts (user_id, body) VALUES (@user, 'new')"},
		{"`INSERT` with a random UUID", 4, 9, "user", "INSERT INTO notes (user_id, body) VALUES (@user, 'new')"},
		{"sign-up", 4, 9, "", "INSERT INTO users (email) VALUES (@email) RETURNING id"},
		{"log-in by e-mail", 2, 2, "user", "SELECT * FROM users WHERE email = @email"},
		{"log-in in `REPEATABLE READ`", 4, 0, "user", repeatable("SELECT * FROM users WHERE email = @email")},
		{"`SELECT` by a serial id", 2, 2, "user post", "SELECT * FROM posts WHERE id = @post"},
		{"`SELECT` by a UUID", 2, 2, "user note", "SELECT * FROM notes WHERE id = @note"},
		{"`SELECT` by id in `REPEATABLE READ`", 2, 0, "user post", repeatable("SELECT * FROM posts WHERE id = @post")},
		{"`UPDATE` by a serial id", 2, 0, "user post", "UPDATE posts SET body = 'edited' WHERE id = @post"},
		{"`UPDATE` by a UUID", 2, 0, "user note", "UPDATE notes SET body = 'edited' WHERE id = @note"},
		{"`UPDATE` by id in `REPEATABLE READ`", 2, 0, "user post", repeatable("UPDATE posts SET body = 'edited' WHERE id = @post")},
		{"`DELETE` by a UUID", 2, 0, "user note", "DELETE FROM notes WHERE id = @note"},
		{"`INSERT` with an id from `nextval`", 2, 0, "user number", "INSERT INTO posts (id, user_id) VALUES (@number, @user)"},
		{"`INSERT` with a UUID of the application", 2, 0, "user", "INSERT INTO notes (id, user_id) VALUES (@uuid, @user)"},
		{"the first like of a post", 4, 0, "user fan post", "INSERT INTO likes VALUES (@fan, @post)"},
		{"the likes of a post", 5, 0, "user fan post like", "SELECT user_id FROM likes WHERE post_id = @post"},
		{"`DELETE` of a post without likes", 4, 0, "user post", "DELETE FROM posts WHERE id = @post"},
		{"`DELETE` of a post with a like", 5, 0, "user fan post like", "DELETE FROM posts WHERE id = @post"},
	}
}
