--- Foreign keys whose parents know the shards of their children: rows by the parent's key, and all that changes where a child is.

CREATE TABLE cp_users (user_id int PRIMARY KEY)

CREATE TABLE cp_posts (id serial PRIMARY KEY, user_id int NOT NULL, slug text UNIQUE, token uuid UNIQUE)

CREATE TABLE cp_likes (user_id int, post_id int REFERENCES cp_posts ON DELETE CASCADE ON UPDATE CASCADE, quoted_id bigint REFERENCES cp_posts ON DELETE SET NULL, n int)

CREATE TABLE cp_marks (user_id text, slug varchar(20) REFERENCES cp_posts (slug) ON DELETE CASCADE, token uuid REFERENCES cp_posts (token) ON DELETE CASCADE)

CREATE TABLE cp_follows (user_id int, followed int REFERENCES cp_users ON DELETE CASCADE)

INSERT INTO cp_users SELECT generate_series(1, 12)

INSERT INTO cp_posts (user_id, slug, token) SELECT g, 'a "(' || g || ',', md5(g::text)::uuid FROM generate_series(1, 12) g

INSERT INTO cp_likes SELECT u, p, 13 - p, u * p FROM generate_series(1, 12) u, generate_series(1, 10) p WHERE (u + p) % 3 = 0 OR u = p

INSERT INTO cp_likes VALUES (NULL, 1, NULL, 0)

INSERT INTO cp_marks SELECT 'u' || g, 'a "(' || g % 3 + 1 || ',', md5((g % 2 + 5)::text)::uuid FROM generate_series(1, 9) g

INSERT INTO cp_follows SELECT g, g % 4 + 1 FROM generate_series(1, 12) g

--- By the key of the parent

SELECT * FROM cp_likes WHERE post_id = 1

SELECT * FROM cp_likes WHERE quoted_id = 12

SELECT count(*), sum(n) FROM cp_likes WHERE post_id IN (2, 3, 11, 99, NULL)

SELECT * FROM cp_likes WHERE post_id = ANY ('{4,5}') ORDER BY n, user_id LIMIT 3

SELECT count(*) FROM cp_likes WHERE post_id = 11

SELECT * FROM cp_likes WHERE post_id = 99

SELECT * FROM cp_marks WHERE slug = 'a "(2,'

SELECT * FROM cp_marks WHERE token = 'e4da3b7f-bbce-2345-d777-2b0674a318d5'

SELECT * FROM cp_follows WHERE followed = 2

SELECT p.id, l.user_id FROM cp_posts p LEFT JOIN cp_likes l ON l.post_id = p.id WHERE p.id IN (2, 11)

SELECT p.id, l.user_id FROM cp_posts p JOIN cp_likes l ON l.post_id = p.id WHERE p.user_id = 3

UPDATE cp_likes SET n = n + 1 WHERE post_id = 2

DELETE FROM cp_likes WHERE post_id = 10 RETURNING user_id

BEGIN ISOLATION LEVEL REPEATABLE READ

SELECT count(*) FROM cp_likes WHERE post_id = 3

INSERT INTO cp_likes VALUES (5, 11, NULL, 1)

SELECT * FROM cp_likes WHERE post_id = 11

SELECT * FROM cp_likes WHERE post_id = 12

ROLLBACK

SELECT * FROM cp_likes WHERE post_id = 11

--- A child gets another shard key or parent, and a parent another shard or key

UPDATE cp_likes SET user_id = user_id + 100 WHERE post_id = 4

SELECT * FROM cp_likes WHERE post_id = 4

UPDATE cp_likes SET post_id = 11 WHERE user_id = 6

SELECT * FROM cp_likes WHERE post_id = 11

UPDATE cp_posts SET user_id = user_id + 1 WHERE id IN (1, 2, 3, 4)

SELECT * FROM cp_likes WHERE post_id IN (1, 2, 3, 4)

UPDATE cp_posts SET id = 101 WHERE id = 1

SELECT * FROM cp_likes WHERE post_id = 101

DELETE FROM cp_posts WHERE id IN (101, 4, 6)

SELECT * FROM cp_likes

SELECT * FROM cp_marks

DELETE FROM cp_users WHERE user_id = 2

SELECT * FROM cp_follows

--- Parent and child in one statement, and in the wrong order

CREATE TABLE cp_nodes (id int PRIMARY KEY, user_id int, up int REFERENCES cp_nodes ON DELETE CASCADE DEFERRABLE)

INSERT INTO cp_nodes SELECT g, g, nullif(g + 1, 9) FROM generate_series(1, 8) g

BEGIN

SET CONSTRAINTS ALL DEFERRED

INSERT INTO cp_nodes VALUES (20, 1, 21), (22, 2, 21), (23, 3, 21)

SELECT * FROM cp_nodes WHERE up = 21

INSERT INTO cp_nodes VALUES (21, 4, 5)

COMMIT

SELECT * FROM cp_nodes WHERE up = 21

DELETE FROM cp_nodes WHERE id = 6

SELECT * FROM cp_nodes

--- Other names, types and placements

ALTER TABLE cp_likes RENAME post_id TO liked

ALTER TABLE cp_posts RENAME id TO number

ALTER TABLE cp_posts RENAME TO cp_articles

ALTER TABLE cp_likes ALTER liked TYPE bigint, ALTER user_id TYPE bigint

INSERT INTO cp_likes SELECT g, 12, NULL, 0 FROM generate_series(7, 12) g

SELECT * FROM cp_likes WHERE liked IN (5, 12)

ALTER TABLE cp_likes DISABLE TRIGGER USER

ALTER TABLE cp_likes ENABLE TRIGGER USER

ALTER TABLE cp_likes DROP quoted_id

INSERT INTO cp_likes VALUES (1, 12, 1), (2, 12, 1), (3, 999, 1)

DELETE FROM cp_articles WHERE number IN (5, 12)

SELECT * FROM cp_likes

--- Children that are a reference table, or live with other rows

CREATE TABLE cp_featured (name text PRIMARY KEY, post int REFERENCES cp_articles ON DELETE SET NULL)

CREATE TABLE cp_albums (id int PRIMARY KEY, user_id int)

CREATE TABLE cp_photos (album int NOT NULL REFERENCES cp_albums ON DELETE CASCADE, post int REFERENCES cp_articles ON DELETE SET NULL)

INSERT INTO cp_featured VALUES ('a', 7), ('b', 8)

INSERT INTO cp_albums SELECT g, g FROM generate_series(1, 8) g

INSERT INTO cp_photos SELECT g, 8 + g % 2 FROM generate_series(1, 8) g

UPDATE cp_albums SET user_id = user_id + 3

SELECT * FROM cp_photos WHERE post = 9

DELETE FROM cp_articles WHERE number = 9

DELETE FROM cp_articles WHERE number = 7

SELECT * FROM cp_photos

SELECT * FROM cp_featured

--- Rows without a parent, and partitions

CREATE TABLE cp_old (user_id int, post int)

INSERT INTO cp_old SELECT g, 500 + g % 2 FROM generate_series(1, 8) g

ALTER TABLE cp_old ADD FOREIGN KEY (post) REFERENCES cp_articles NOT VALID

SELECT * FROM cp_old WHERE post = 500

CREATE TABLE cp_views (user_id int, day int, post int REFERENCES cp_articles ON DELETE CASCADE) PARTITION BY LIST (day)

CREATE TABLE cp_views_1 PARTITION OF cp_views FOR VALUES IN (1)

CREATE TABLE cp_views_2 (LIKE cp_views)

INSERT INTO cp_views SELECT g, 1, 10 FROM generate_series(1, 3) g

INSERT INTO cp_views_2 SELECT g, 2, 10 FROM generate_series(4, 9) g

ALTER TABLE cp_views ATTACH PARTITION cp_views_2 FOR VALUES IN (2)

SELECT * FROM cp_views WHERE post = 10

ALTER TABLE cp_views DETACH PARTITION cp_views_1

INSERT INTO cp_views_1 SELECT g, 1, 11 FROM generate_series(1, 8) g

SELECT * FROM cp_views_1 WHERE post IN (10, 11)

ALTER TABLE cp_views ATTACH PARTITION cp_views_1 FOR VALUES IN (1)

DELETE FROM cp_articles WHERE number = 10

SELECT * FROM cp_views

DROP TABLE cp_articles CASCADE

INSERT INTO cp_views VALUES (1, 1, 77)

DROP TABLE cp_users, cp_likes, cp_marks, cp_follows, cp_nodes, cp_featured, cp_albums, cp_photos, cp_old, cp_views

--- A partition is detached once nothing refers to it.

CREATE TABLE cp_events (id int, user_id int NOT NULL, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day)

CREATE TABLE cp_events_1 PARTITION OF cp_events FOR VALUES FROM (1) TO (2)

CREATE TABLE cp_events_2 PARTITION OF cp_events FOR VALUES FROM (2) TO (3)

CREATE TABLE cp_flags (user_id int NOT NULL, event_id int, day int, FOREIGN KEY (event_id, day) REFERENCES cp_events ON DELETE CASCADE)

INSERT INTO cp_events SELECT g, g, 1 + g % 2 FROM generate_series(1, 16) g

INSERT INTO cp_flags SELECT 1, g, 1 + g % 2 FROM generate_series(1, 16) g

DELETE FROM cp_flags WHERE day = 1 AND event_id > 2

BEGIN

SAVEPOINT s

DELETE FROM cp_flags WHERE day = 1

ALTER TABLE cp_events DETACH PARTITION cp_events_1

ROLLBACK TO s

COMMIT

DELETE FROM cp_events WHERE id = 2

ALTER TABLE cp_events DETACH PARTITION cp_events_1

INSERT INTO cp_flags VALUES (1, 4, 1)

DROP TABLE cp_events_1

DELETE FROM cp_events WHERE id < 9

SELECT * FROM cp_flags

DROP TABLE cp_flags, cp_events

--- A parent is logged or unlogged with its children.

CREATE TABLE cp_drafts (user_id int, id int PRIMARY KEY, up int REFERENCES cp_drafts, name text COLLATE "C" UNIQUE)

CREATE TABLE cp_notes (user_id int, draft int REFERENCES cp_drafts ON DELETE CASCADE, name varchar(3) REFERENCES cp_drafts (name) ON DELETE CASCADE)

INSERT INTO cp_drafts SELECT g, g, NULL, 'n' || g FROM generate_series(1, 8) g

INSERT INTO cp_notes SELECT least(g, 6), g, 'n' || g FROM generate_series(1, 8) g

ALTER TABLE cp_drafts SET UNLOGGED

ALTER TABLE cp_notes SET UNLOGGED

ALTER TABLE cp_drafts SET UNLOGGED

ALTER TABLE cp_notes SET LOGGED

ALTER TABLE cp_drafts SET LOGGED

ALTER TABLE cp_notes SET LOGGED

--- Children beside their parents are found by one shard.

SELECT * FROM cp_notes WHERE draft = 2

SELECT * FROM cp_notes WHERE draft IN (1, 8, 99, NULL)

SELECT count(*) FROM cp_notes WHERE draft = ANY ('{6,7,8}')

SELECT * FROM cp_notes WHERE name IN ('n3', 'longer than any')

SELECT * FROM cp_notes WHERE name = 'n3'

SELECT d.id, n.user_id FROM cp_drafts d LEFT JOIN cp_notes n ON n.draft = d.id WHERE d.user_id = 3

SELECT d.id, n.user_id FROM cp_drafts d LEFT JOIN cp_notes n ON n.name = d.name WHERE d.id = 8

ALTER TABLE cp_drafts RENAME TO cp_sketches

UPDATE cp_notes SET name = NULL WHERE draft = 4 RETURNING *

DELETE FROM cp_notes WHERE draft = 8 RETURNING *

DROP TABLE cp_notes, cp_sketches

--- Parents and children change their shards in one statement.

CREATE TABLE cp_tree (id int PRIMARY KEY, user_id int, up int REFERENCES cp_tree ON DELETE CASCADE)

INSERT INTO cp_tree SELECT g, g, nullif((g - 1) / 2, 0) FROM generate_series(1, 24) g

UPDATE cp_tree SET user_id = user_id + 10

SELECT * FROM cp_tree WHERE up = 1

SELECT * FROM cp_tree WHERE up IN (2, 3, 4, 5, 6)

DELETE FROM cp_tree WHERE id < 3

SELECT * FROM cp_tree

CREATE TABLE cp_sets (id int PRIMARY KEY, user_id int NOT NULL)

CREATE TABLE cp_takes (id int PRIMARY KEY, set_id int NOT NULL REFERENCES cp_sets ON DELETE CASCADE, source int REFERENCES cp_takes ON DELETE SET NULL)

INSERT INTO cp_sets SELECT g, g FROM generate_series(1, 4) g

INSERT INTO cp_takes SELECT g, (g + 1) / 2, nullif(g - 1, 0) FROM generate_series(1, 8) g

UPDATE cp_sets SET user_id = user_id + 5

SELECT * FROM cp_takes WHERE source IN (2, 4, 6)

DELETE FROM cp_takes WHERE id IN (1, 4, 5)

SELECT * FROM cp_takes

DROP TABLE cp_tree, cp_takes, cp_sets

--- TRUNCATE of a partition empties the tables that refer to it, also on shards without keys.

CREATE TABLE cp_days (id int, user_id int NOT NULL, day int, PRIMARY KEY (id, day)) PARTITION BY LIST (day)

CREATE TABLE cp_days_1 PARTITION OF cp_days FOR VALUES IN (1)

CREATE TABLE cp_stars (user_id int NOT NULL, id int, day int, FOREIGN KEY (id, day) REFERENCES cp_days)

INSERT INTO cp_days VALUES (1, 1, 1)

INSERT INTO cp_stars SELECT g, CASE g WHEN 1 THEN 1 END, 1 FROM generate_series(1, 12) g

TRUNCATE cp_days_1 CASCADE

SELECT * FROM cp_stars

DROP TABLE cp_stars, cp_days
