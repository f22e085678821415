--- EXPLAIN ANALYZE runs what no shard can run as it is written, with all its effects.

CREATE TABLE ea_posts (id bigserial PRIMARY KEY, user_id bigint NOT NULL, slug text UNIQUE, n int DEFAULT 0)

CREATE TABLE ea_kinds (id int PRIMARY KEY, at timestamptz, n bigint)

-- compare: shape
EXPLAIN ANALYZE INSERT INTO ea_posts (user_id, slug) VALUES (1, 'a'), (2, 'b'), (3, 'c'), (4, 'd') RETURNING *

-- params: 5 | e | 6 | f
-- compare: shape
EXPLAIN (ANALYZE, FORMAT json) INSERT INTO ea_posts (user_id, slug) VALUES ($1, $2), ($3, $4)

-- compare: shape
EXPLAIN ANALYZE INSERT INTO ea_posts (user_id, slug) VALUES (7, 'g')

SELECT * FROM ea_posts ORDER BY id

-- compare: shape
EXPLAIN ANALYZE VERBOSE INSERT INTO ea_posts (user_id, slug) VALUES (8, 'h'), (9, 'a'), (10, 'b') ON CONFLICT (slug) DO UPDATE SET n = 5

-- compare: shape
EXPLAIN ANALYZE UPDATE ea_posts SET slug = slug || 'x'

SELECT user_id, n FROM ea_posts WHERE slug = 'ax'

EXPLAIN ANALYZE INSERT INTO ea_posts (user_id, slug) VALUES (11, 'z'), (12, 'cx'), (13, 'y')

EXPLAIN ANALYZE INSERT INTO ea_posts (user_id, n) VALUES (11, 1), (12, 'one'), (13, 3)

-- compare: shape
EXPLAIN ANALYZE UPDATE ea_posts SET user_id = user_id + 100 WHERE n = 5

-- compare: shape
EXPLAIN UPDATE ea_posts SET user_id = user_id + 100

-- compare: shape
EXPLAIN ANALYZE INSERT INTO ea_posts (id, user_id, slug) SELECT id + 100, user_id + 1, slug || 'y' FROM ea_posts

-- params: 3
-- compare: shape
EXPLAIN ANALYZE DELETE FROM ea_posts WHERE user_id IN (SELECT id FROM ea_posts WHERE id < $1 + 2)

-- compare: shape
EXPLAIN ANALYZE INSERT INTO ea_kinds VALUES (1, now(), 0), (2, now(), 0) RETURNING id

-- compare: shape
EXPLAIN ANALYZE UPDATE ea_kinds SET n = (SELECT count(*) FROM ea_posts) WHERE id = 1

BEGIN

-- compare: shape
EXPLAIN ANALYZE WITH gone AS (DELETE FROM ea_posts RETURNING id) INSERT INTO ea_kinds (id) SELECT id + 10 FROM gone

SELECT (SELECT count(*) FROM ea_posts), (SELECT count(*) FROM ea_kinds)

ROLLBACK

-- params: 2
-- compare: shape
EXPLAIN ANALYZE SELECT * FROM ea_posts a JOIN ea_posts b ON a.id = b.user_id WHERE a.id > $1

EXPLAIN ANALYZE SELECT a.id / 0 FROM ea_posts a JOIN ea_posts b ON a.n = b.n

SELECT * FROM ea_posts ORDER BY id

SELECT id, n FROM ea_kinds ORDER BY id

DROP TABLE ea_posts, ea_kinds
