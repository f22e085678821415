--- UPDATE and DELETE whose condition needs rows of other shards.

DROP TABLE IF EXISTS wo_a, wo_b, wo_ref CASCADE

CREATE TABLE wo_a (user_id int PRIMARY KEY, x int, t text)

CREATE TABLE wo_b (user_id int, y int, t text, at date, PRIMARY KEY (user_id, y))

CREATE TABLE wo_ref (id int PRIMARY KEY, x int)

INSERT INTO wo_a VALUES (1, 10, 'a'), (2, 20, 'b'), (3, 30, NULL), (4, 40, 'd'), (5, 50, 'e'), (6, 60, 'f'), (7, NULL, 'g'), (8, 80, 'h')

INSERT INTO wo_b VALUES (11, 10, 'one', '2020-01-01'), (12, 20, 'two', NULL), (13, 30, NULL, '2021-01-01'), (14, 99, 'none', NULL), (5, 50, 'five', NULL)

INSERT INTO wo_ref VALUES (1, 10), (2, 80)

UPDATE wo_a SET t = 'in b' WHERE x IN (SELECT y FROM wo_b WHERE t IS NOT NULL)

UPDATE wo_a SET t = wo_b.t, x = x + 1 FROM wo_b WHERE wo_a.x = wo_b.y RETURNING wo_a.*

UPDATE wo_a SET x = x - 1 WHERE x % 10 = 1 RETURNING user_id, x

UPDATE wo_a a SET t = b.t || r.id FROM wo_b b JOIN wo_ref r ON r.x = b.y WHERE a.x = b.y RETURNING a.user_id, b.at, a.t, b.*

UPDATE wo_a SET t = (SELECT max(t) FROM wo_b) WHERE x > (SELECT avg(y) FROM wo_b)

UPDATE wo_a SET t = (SELECT b.t FROM wo_b b WHERE b.y = wo_a.x) WHERE EXISTS (SELECT 1 FROM wo_b b WHERE b.y = wo_a.x) RETURNING *

-- params: 20 | p
UPDATE wo_a SET t = $2 WHERE x IN (SELECT y FROM wo_b WHERE y >= $1) RETURNING user_id, t

-- params: 3 | 10
UPDATE wo_a SET x = x WHERE user_id = $1 AND x > (SELECT min(y) FROM wo_b WHERE y >= $2) RETURNING user_id

SELECT * FROM wo_a ORDER BY user_id

-- expect: refused
DELETE FROM wo_a WHERE user_id IN (SELECT user_id FROM wo_a ORDER BY random() LIMIT 1)

-- expect: refused
DELETE FROM wo_a WHERE user_id IN (SELECT a.user_id FROM wo_a a JOIN wo_b b ON b.y = a.x ORDER BY random() LIMIT 1)

DELETE FROM wo_a WHERE user_id IN (SELECT user_id FROM wo_a ORDER BY x DESC NULLS LAST LIMIT 2) RETURNING user_id, x

DELETE FROM wo_a USING wo_b WHERE wo_a.x = wo_b.y AND wo_b.at = '2020-01-01' RETURNING wo_a.user_id, wo_b.t

DELETE FROM wo_a WHERE x NOT IN (SELECT y FROM wo_b)

DELETE FROM wo_a WHERE x IN (SELECT y FROM wo_b WHERE nothing = 1)

DELETE FROM wo_a WHERE x IN (SELECT t FROM wo_b)

DELETE FROM wo_a WHERE x = (SELECT y FROM wo_b)

DELETE FROM wo_a WHERE x IN (SELECT y FROM wo_b WHERE false)

BEGIN

INSERT INTO wo_b VALUES (20, 60, 'new', NULL)

DELETE FROM wo_a WHERE x IN (SELECT y FROM wo_b WHERE t = 'new') RETURNING user_id

SELECT count(*) FROM wo_a

UPDATE wo_a SET x = 1 / (x - x) WHERE x IN (SELECT y FROM wo_b)

ROLLBACK

SELECT * FROM wo_a ORDER BY user_id

DELETE FROM wo_a WHERE x IN (SELECT y FROM wo_b UNION SELECT x FROM wo_ref)

DELETE FROM wo_b WHERE NOT EXISTS (SELECT 1 FROM wo_a WHERE wo_a.x = wo_b.y) RETURNING user_id

SELECT * FROM wo_a ORDER BY user_id

--- Reference tables too.

INSERT INTO wo_ref VALUES (3, 30), (4, 40), (5, 50), (6, NULL)

UPDATE wo_ref SET x = (SELECT max(y) FROM wo_b) WHERE id = 3 RETURNING *

UPDATE wo_ref r SET x = b.y FROM wo_b b WHERE b.user_id = r.id RETURNING r.*, b.t

-- params: 2
DELETE FROM wo_ref WHERE id > $1 AND x IN (SELECT y FROM wo_b WHERE y > $1) RETURNING id

DELETE FROM wo_ref WHERE id = (SELECT count(*) FROM wo_b WHERE y / 0 = 1)

UPDATE wo_ref SET x = 7 WHERE EXISTS (SELECT 1 FROM wo_a WHERE wo_a.x = wo_ref.x)

SELECT * FROM wo_ref ORDER BY id

--- Rows of RETURNING come in the order of VALUES, also those that ON CONFLICT has changed, without those that it kept out.

-- rows: ordered
INSERT INTO wo_a (user_id, x) VALUES (9, 1), (8, 2), (7, 3), (6, 4), (5, 5), (4, 6), (3, 7), (2, 8), (1, 9) ON CONFLICT (user_id) DO UPDATE SET x = excluded.x, t = 'again' RETURNING user_id, x, t

-- rows: ordered
INSERT INTO wo_a (user_id, x) VALUES (12, 1), (8, 2), (11, 3), (13, 4), (13, 5), (14, 6), (3, 7), (15, 8), (16, 9), (17, 10) ON CONFLICT DO NOTHING RETURNING user_id, x

-- rows: ordered
-- params: 21 | 22 | 1 | 23 | 24
INSERT INTO wo_a (user_id, x) VALUES ($1, 1), ($2, $1), ($3, 3), ($4, 4), ($5, 5) ON CONFLICT (user_id) DO NOTHING RETURNING *

INSERT INTO wo_a (user_id, x) VALUES (1, 1), (2, 2), (3, 3) ON CONFLICT (user_id) DO NOTHING RETURNING *

INSERT INTO wo_a (user_id, x) VALUES (31, 1), (32, 2), (33, 1 / 0) ON CONFLICT DO NOTHING RETURNING user_id + nothing

INSERT INTO wo_a (user_id, x) VALUES (1, 1), (2, 2), (3, 3), (4, 4), (1, 5) ON CONFLICT (user_id) DO UPDATE SET x = 0 RETURNING user_id

SELECT * FROM wo_a ORDER BY user_id

-- rows: ordered
INSERT INTO wo_a (user_id, x) VALUES (1, 1), (2, 2), (3, 3), (4, 4) ON CONFLICT (user_id) DO UPDATE SET x = 0 WHERE wo_a.x > 1 RETURNING user_id

--- What holds such a statement is for one shard.

-- compare: shape
EXPLAIN UPDATE wo_a SET user_id = user_id + 1

-- compare: shape
EXPLAIN ANALYZE DELETE FROM wo_a WHERE x IN (SELECT y FROM wo_b)

-- compare: shape
EXPLAIN ANALYZE INSERT INTO wo_ref SELECT 77, (random() * 0)::int

-- compare: shape
EXPLAIN INSERT INTO wo_ref SELECT 77, (random() * 10)::int

COPY (DELETE FROM wo_a WHERE x IN (SELECT y FROM wo_b) RETURNING *) TO STDOUT

COPY (UPDATE wo_a SET user_id = user_id + 1000 RETURNING *) TO STDOUT

COPY (INSERT INTO wo_a VALUES (721, 1, E'a\\b''c\n'), (722, NULL, ''), (723, 3, NULL), (724, 4, 'x,"y"') RETURNING t, t, x + 0.50 AS "a b") TO STDOUT (FORMAT csv, FORCE_QUOTE ("a b"))

COPY (DELETE FROM wo_a WHERE x < 0 RETURNING *) TO STDOUT (FORMAT csv, HEADER)

COPY (UPDATE wo_a SET x = x + 1 WHERE t = '' RETURNING user_id, x, ARRAY[x, 2]) TO STDOUT (FORMAT binary)

COPY (WITH moved AS (DELETE FROM wo_a WHERE user_id IN (721, 722) RETURNING user_id) SELECT sum(user_id) FROM moved) TO STDOUT

COPY (SELECT user_id FROM wo_a ORDER BY user_id FOR UPDATE) TO STDOUT

COPY (UPDATE wo_ref SET x = x + 1 RETURNING *) TO STDOUT

COPY (INSERT INTO wo_a VALUES (725, 1, 'one') RETURNING ROW(user_id, t)) TO STDOUT

COPY (INSERT INTO wo_a VALUES (726, 1, E'a\\b"c'), (727, 1, E'\\'), (728, 1, '"'), (729, 1, '{}') RETURNING t) TO STDOUT

SET standard_conforming_strings = off

COPY (DELETE FROM wo_a WHERE user_id BETWEEN 725 AND 729 RETURNING t) TO STDOUT

RESET standard_conforming_strings

BEGIN

SELECT count(*) FROM wo_b

DECLARE wo_c CURSOR FOR SELECT * FROM wo_a WHERE user_id = 724 FOR UPDATE

FETCH wo_c

COPY (DELETE FROM wo_a WHERE CURRENT OF wo_c RETURNING *) TO STDOUT

COMMIT

COPY (SELECT pg_advisory_lock(user_id)::text FROM wo_a WHERE user_id BETWEEN 721 AND 723) TO STDOUT

SELECT pg_advisory_unlock(723)

--- An option that fails after the write takes the write back.
COPY (DELETE FROM wo_a RETURNING *) TO STDOUT (FORMAT csv, FORCE_QUOTE (nothing))

DO $$ BEGIN
  INSERT INTO wo_a SELECT y + 100, y, t FROM wo_b ON CONFLICT DO NOTHING;
  IF (SELECT count(*) FROM wo_a) > 3 THEN UPDATE wo_a SET t = (SELECT min(t) FROM wo_b) WHERE t IS NULL; END IF;
  RAISE NOTICE 'done';
END $$

--- A block is one transaction.
DO $$ BEGIN DELETE FROM wo_a WHERE user_id <> 723; INSERT INTO wo_a VALUES (731, 0, ''), (723, 0, ''); END $$

DO $$ BEGIN DELETE FROM wo_b; UPDATE wo_a SET nothing = 1; END $$

SELECT * FROM wo_a

SELECT * FROM wo_b

DROP TABLE wo_a, wo_b, wo_ref

--- The values of arrays, of sub-queries and of the arms of an OR lead to the shards.

DROP TABLE IF EXISTS wo_likes, wo_tags, wo_posts CASCADE

CREATE TABLE wo_posts (id serial PRIMARY KEY, user_id int, slug text UNIQUE, code uuid UNIQUE, likes int NOT NULL DEFAULT 0)

CREATE TABLE wo_likes (user_id int NOT NULL, post_id int NOT NULL REFERENCES wo_posts ON DELETE CASCADE)

CREATE TABLE wo_tags (post_id int NOT NULL REFERENCES wo_posts ON DELETE CASCADE, tag text)

INSERT INTO wo_posts (user_id, slug, code) SELECT nullif(i % 7, 0), 'p"' || i, md5(i::text)::uuid FROM generate_series(1, 20) i

INSERT INTO wo_likes SELECT i % 5, 1 + i % 11 FROM generate_series(1, 40) i

INSERT INTO wo_tags SELECT 1 + i % 20, 't' || i FROM generate_series(1, 30) i

-- params: 3
UPDATE wo_posts SET likes = (SELECT count(*) FROM wo_likes WHERE post_id = wo_posts.id) WHERE id = $1 RETURNING likes

UPDATE wo_posts p SET likes = (SELECT count(*) FROM wo_likes WHERE post_id = p.id) + (SELECT count(*) FROM wo_likes) WHERE id IN (1, 2, 99) RETURNING id, likes

WITH l AS (SELECT * FROM wo_likes) UPDATE wo_posts p SET likes = (SELECT count(*) FROM l WHERE post_id = p.id) + (SELECT count(*) FROM l) WHERE id = 4 RETURNING likes

UPDATE wo_posts p SET likes = (SELECT count(*) FROM wo_likes WHERE post_id = p.id) WHERE id = 5 OR likes = 0 RETURNING id, likes

-- params: {1,7,NULL,99} | {10,20,30}
UPDATE wo_posts p SET likes = coalesce(x.n, -1) FROM unnest($1::int[], $2::int[]) x(id, n) WHERE p.id = x.id RETURNING p.id, likes

-- params: {2,3,14}
SELECT id FROM wo_posts WHERE user_id IN (SELECT unnest($1::bigint[])) OR id = 7

-- params: {2,99}
SELECT x.id, p.slug, t.tag FROM unnest($1::int[]) WITH ORDINALITY x(id, n) LEFT JOIN wo_posts p ON p.id = x.id LEFT JOIN wo_tags t ON t.post_id = x.id

SELECT id FROM wo_posts WHERE id NOT IN (SELECT unnest('{1,2,3}'::int[]))

SELECT id FROM wo_posts WHERE id = ANY (SELECT generate_series(1, 12000)) AND slug IN (SELECT unnest(ARRAY['p"1', 'p"2']::text[]))

INSERT INTO wo_posts (user_id, slug) SELECT * FROM unnest('{1,NULL}'::int[], '{a,b,c}'::text[]) RETURNING user_id, slug

-- params: p"3 | 4
SELECT id FROM wo_posts WHERE slug = $1 OR id = $2 OR user_id IS NULL

SELECT count(*) FROM wo_likes WHERE user_id = 1 OR post_id = 2

SELECT tag FROM wo_tags WHERE post_id = 1 OR tag = 't5'

UPDATE wo_posts SET likes = likes + 1 WHERE slug = 'none' OR code = md5('9')::uuid OR user_id = 3 RETURNING id

UPDATE wo_posts SET likes = 0 WHERE code IN (SELECT p.code FROM wo_posts p JOIN wo_likes l ON l.post_id = p.id WHERE l.user_id = 2 ORDER BY p.id LIMIT 3) RETURNING id

UPDATE wo_posts SET likes = 1 WHERE slug IN (SELECT p.slug FROM wo_posts p JOIN wo_likes l ON l.post_id = p.id WHERE l.user_id = 3) RETURNING id

DELETE FROM wo_likes l WHERE EXISTS (SELECT FROM wo_posts p WHERE p.id = l.post_id AND p.user_id = 1) RETURNING *

DELETE FROM wo_tags t WHERE NOT EXISTS (SELECT FROM wo_likes l WHERE l.post_id = t.post_id AND l.user_id = 4) RETURNING tag

DELETE FROM wo_likes USING wo_posts p WHERE p.id = post_id AND p.user_id = 99

WITH new AS (INSERT INTO wo_likes VALUES (9, 3), (8, 4) RETURNING *) SELECT new.*, p.slug FROM new JOIN wo_posts p ON p.id = post_id

WITH gone AS (DELETE FROM wo_likes WHERE user_id = 9 RETURNING post_id) UPDATE wo_posts SET likes = likes - 1 WHERE id IN (TABLE gone) RETURNING id, likes

UPDATE wo_posts SET likes = 2 WHERE user_id = 1 AND likes = 1 RETURNING id, (SELECT count(*) FROM wo_likes l WHERE l.post_id = wo_posts.likes)

UPDATE wo_posts SET likes = 3 FROM unnest('{2}'::int[]) x(n) WHERE likes = x.n RETURNING id, (SELECT count(*) FROM wo_likes l WHERE l.user_id = wo_posts.likes)

SELECT id FROM wo_posts WHERE user_id IN (SELECT unnest('{{1,2},{3,4}}'::int[]))

-- params: [0:1]={1,2}
SELECT count(*) FROM wo_posts JOIN unnest($1::int[]) x(user_id) USING (user_id)

WITH n AS (INSERT INTO wo_tags VALUES (1) RETURNING post_id), ids AS (SELECT post_id + generate_series(0, 10500) AS id FROM n)
INSERT INTO wo_likes SELECT 77, p.id FROM ids JOIN wo_posts p USING (id)

WITH n AS (INSERT INTO wo_tags VALUES (1) RETURNING post_id), ids AS (SELECT post_id + generate_series(0, 10500) AS id FROM n)
SELECT count(*) FROM (SELECT p.likes FROM ids JOIN wo_posts p USING (id)) p JOIN wo_likes l ON l.user_id = p.likes

INSERT INTO wo_likes SELECT 78, id FROM wo_posts WHERE user_id IN (SELECT unnest('{{1,2},{3,4}}'::int[]))

CREATE VIEW wo_some AS SELECT id FROM wo_posts WHERE slug = ANY ('{a,b}'::text[])

SELECT count(*) FROM wo_some WHERE id <> 0 AND 'c' <> ''

DROP TABLE wo_likes, wo_tags, wo_posts CASCADE
