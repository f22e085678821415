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

-- expect: refused
DELETE FROM wo_a WHERE user_id IN (SELECT user_id FROM wo_a ORDER BY random() LIMIT 1)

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
