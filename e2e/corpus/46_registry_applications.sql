--- Statements of applications from the package registries.

DROP TABLE IF EXISTS rg_feeds, rg_entries, rg_tombs CASCADE

--- Rows of several shards refer to a table, and then others live with its rows.

CREATE TABLE rg_feeds (id bigserial PRIMARY KEY, user_id int NOT NULL)

CREATE TABLE rg_entries (user_id int NOT NULL, feed_id bigint NOT NULL REFERENCES rg_feeds ON DELETE CASCADE, hash text)

INSERT INTO rg_feeds (user_id) VALUES (1), (2), (3), (4)

INSERT INTO rg_entries VALUES (1, 1, 'a'), (1, 2, 'b'), (3, 3, 'c'), (4, 3, 'd')

CREATE TABLE rg_tombs (feed_id bigint NOT NULL REFERENCES rg_feeds ON DELETE CASCADE, hash text, PRIMARY KEY (feed_id, hash))

INSERT INTO rg_tombs SELECT feed_id, hash FROM rg_entries WHERE feed_id IN (SELECT id FROM rg_feeds) ON CONFLICT (feed_id, hash) DO NOTHING

SELECT f.user_id, t.* FROM rg_tombs t JOIN rg_feeds f ON f.id = t.feed_id ORDER BY t.hash

DELETE FROM rg_feeds WHERE id = 3

SELECT * FROM rg_tombs ORDER BY hash

DROP TABLE rg_feeds, rg_entries, rg_tombs

--- UPDATE and DELETE with a join or a limit, by ctid, as Laravel writes them. Equal ctids are one row, so the rows to be found are on its own shard.

DROP TABLE IF EXISTS rg_posts, rg_authors CASCADE

CREATE TABLE rg_authors (user_id int PRIMARY KEY, email text UNIQUE)

CREATE TABLE rg_posts (id int PRIMARY KEY, user_id int, votes int)

INSERT INTO rg_authors SELECT g, 'u' || g FROM generate_series(1, 6) g

INSERT INTO rg_posts SELECT g, nullif(g % 7, 0), g FROM generate_series(1, 28) g

UPDATE "rg_posts" SET "votes" = 90 WHERE "ctid" IN (SELECT "rg_posts"."ctid" FROM "rg_posts" INNER JOIN "rg_authors" ON "rg_authors"."user_id" = "rg_posts"."user_id" WHERE "rg_authors"."email" > 'u3')

-- params: u2
UPDATE rg_posts SET votes = 80 WHERE ctid IN (SELECT p.ctid FROM rg_posts p JOIN rg_authors a ON a.user_id = p.user_id WHERE a.email = $1) RETURNING id

UPDATE rg_posts SET votes = votes + 1 WHERE ctid IN (SELECT ctid FROM rg_posts WHERE votes < 20) AND id <> 3

SELECT * FROM rg_posts ORDER BY id

UPDATE rg_posts SET votes = 0 WHERE ctid IN (SELECT ctid FROM rg_posts ORDER BY id LIMIT 2)

UPDATE rg_posts SET votes = 0 WHERE user_id = 3 AND ctid IN (SELECT ctid FROM rg_posts WHERE user_id = 3 ORDER BY id LIMIT 2)

-- expect: refused
DELETE FROM rg_posts WHERE ctid NOT IN (SELECT ctid FROM rg_posts WHERE votes < 20)

-- expect: refused
DELETE FROM rg_posts WHERE votes = 0 OR ctid IN (SELECT ctid FROM rg_posts WHERE votes = 90)

-- expect: refused
SELECT id FROM rg_posts WHERE ctid IN (SELECT ctid FROM rg_authors)

DELETE FROM rg_posts WHERE ctid IN (SELECT rg_posts.ctid FROM rg_posts INNER JOIN rg_authors ON rg_authors.user_id = rg_posts.user_id WHERE rg_authors.email = 'u5')

DELETE FROM rg_posts WHERE ctid IN (SELECT p.ctid FROM rg_posts p WHERE p.user_id IS NULL AND p.votes > 10)

SELECT * FROM rg_posts ORDER BY id

DROP TABLE rg_posts, rg_authors
