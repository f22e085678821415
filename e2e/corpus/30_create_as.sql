--- CREATE TABLE AS and SELECT INTO: the table is made on every shard, and each row is where its key belongs.

DROP TABLE IF EXISTS cas, cas_item, cas_kind CASCADE

DROP TABLE IF EXISTS cas1, cas2, cas3, cas4, cas5, cas6, cas7, cas8, cas9 CASCADE

CREATE TABLE cas (user_id bigint PRIMARY KEY, grp int, n numeric(12,3), name text COLLATE "C", short varchar(5), fixed char(4), at timestamptz, tags int[])

CREATE TABLE cas_item (user_id bigint NOT NULL, id int NOT NULL, price numeric, PRIMARY KEY (user_id, id))

CREATE TABLE cas_kind (grp int PRIMARY KEY, title text)

INSERT INTO cas VALUES (1, 1, 10.5, 'b', 'x', 'a', '2024-01-01 00:00+00', '{1,2}'), (2, 1, -3, 'A', 'yy', 'b', '2024-01-02 00:00+00', NULL), (3, 2, NULL, NULL, NULL, NULL, NULL, '{}'), (4, 2, 100.125, 'c', '', '', 'infinity', '{NULL}'), (5, NULL, 7, 'B', 'zz', 'cc', NULL, '{3}')

INSERT INTO cas_item VALUES (1, 1, 9.99), (1, 2, 0.01), (2, 1, 100), (4, 1, NULL), (9, 1, 7.25)

INSERT INTO cas_kind VALUES (1, 'one'), (2, 'two'), (3, 'three')

CREATE TABLE cas1 AS SELECT * FROM cas

SELECT * FROM cas1 ORDER BY user_id

SELECT name FROM cas1 WHERE user_id = 4

SELECT column_name, data_type, character_maximum_length, collation_name, is_nullable FROM information_schema.columns WHERE table_name = 'cas1' ORDER BY ordinal_position

CREATE TABLE cas1 AS SELECT 1 AS user_id

CREATE TABLE IF NOT EXISTS cas1 AS SELECT 77 AS user_id

SELECT count(*) FROM cas1

CREATE TABLE IF NOT EXISTS cas2 (a, b) AS SELECT grp, count(*), sum(n) AS total FROM cas GROUP BY grp

SELECT * FROM cas2 ORDER BY a

SELECT user_id AS owner, price INTO cas3 FROM cas_item WHERE price > 1

SELECT * FROM cas3 ORDER BY price

CREATE UNLOGGED TABLE cas4 WITH (fillfactor = 70) AS WITH w AS (SELECT grp AS user_id, title FROM cas_kind) SELECT w.user_id, 'x' AS kind, NULL AS nothing, title FROM w ORDER BY title

SELECT * FROM cas4 WHERE user_id = 2

SELECT *, pg_typeof(kind), pg_typeof(nothing) FROM cas4 ORDER BY user_id

-- params: 2 | abc
CREATE TABLE cas5 AS SELECT user_id, $2 AS word, $1::int + 1 AS more FROM cas WHERE user_id > $1

SELECT * FROM cas5 ORDER BY user_id

CREATE TABLE cas6 AS VALUES (1, 'a'), (2, NULL), (3, 'c')

SELECT * FROM cas6 ORDER BY column1

CREATE TABLE cas7 (user_id, t) AS VALUES (1, 'a'), (2, NULL), (3, 'c')

SELECT * FROM cas7 ORDER BY user_id

CREATE TABLE cas8 AS SELECT user_id FROM cas UNION SELECT user_id FROM cas_item

SELECT count(*), sum(user_id) FROM cas8

DROP TABLE cas1, cas2, cas3, cas4, cas5, cas6, cas7, cas8

BEGIN

CREATE TABLE cas1 AS SELECT c.user_id, k.title FROM cas c LEFT JOIN cas_kind k USING (grp)

INSERT INTO cas1 VALUES (8, 'new')

SELECT * FROM cas1 ORDER BY user_id

SAVEPOINT a

CREATE TABLE cas2 AS SELECT 1 / (user_id - 4) AS user_id FROM cas

ROLLBACK TO a

CREATE TABLE cas2 AS SELECT DISTINCT title FROM cas1

SELECT * FROM cas2 ORDER BY title

ROLLBACK

SELECT count(*) FROM cas1

CREATE TABLE cas2 AS SELECT 1 / (user_id - 4) AS user_id FROM cas

SELECT count(*) FROM cas2

CREATE TABLE cas1 AS SELECT nothing FROM cas

CREATE TABLE cas1 (a, b) AS SELECT user_id FROM cas

CREATE TABLE cas1 AS SELECT user_id, user_id FROM cas

CREATE TABLE cas1 AS SELECT user_id FROM cas_missing

CREATE TABLE nowhere.cas1 AS SELECT user_id FROM cas

CREATE TABLE cas1 ON COMMIT DROP AS SELECT user_id FROM cas

-- compare: shape
CREATE TABLE cas1 AS SELECT grp, now() AS at, random() AS r FROM cas_kind

SELECT grp, at <= now(), r < 1 FROM cas1 ORDER BY grp

CREATE TABLE cas2 AS WITH gone AS (DELETE FROM cas_item WHERE user_id = 1 RETURNING *) SELECT * FROM gone

SELECT * FROM cas2 ORDER BY id

CREATE TABLE cas3 AS TABLE cas_kind WITH NO DATA

SELECT * FROM cas3

CREATE TABLE cas4 AS SELECT user_id FROM cas WHERE false

SELECT * FROM cas4

-- protocol: simple
CREATE TABLE cas5 AS SELECT * FROM cas; INSERT INTO cas5 (user_id) VALUES (100); SELECT count(*) FROM cas5

-- protocol: simple
CREATE TABLE cas6 AS SELECT * FROM cas; SELECT 1 / 0

SELECT * FROM cas6

-- expect: refused
SELECT INTO cas7 FROM cas

CREATE TABLE cas7 AS SELECT c.user_id, i.id, count(*) OVER () AS many FROM cas c JOIN cas_item i ON i.id = c.grp ORDER BY price LIMIT 5

SELECT count(*), max(many) FROM cas7

CREATE SCHEMA cas_own

SET search_path = cas_own, public

CREATE TABLE cas AS SELECT cas.user_id, name FROM cas WHERE user_id > 2

SELECT * FROM cas ORDER BY user_id

-- expect: refused
CREATE TABLE cas_kind AS WITH cas_kind AS (SELECT * FROM cas_kind) SELECT * FROM cas_kind

RESET search_path

DROP SCHEMA cas_own CASCADE

-- protocol: simple
PREPARE cas_into (int) AS SELECT user_id, grp INTO cas_prepared FROM cas WHERE grp >= $1

-- protocol: simple
EXECUTE cas_into(0)

-- protocol: simple
SELECT count(*), sum(user_id) FROM cas_prepared

-- protocol: simple
DEALLOCATE cas_into

-- protocol: simple
DROP TABLE cas_prepared

DROP TABLE IF EXISTS cas, cas_item, cas_kind, cas1, cas2, cas3, cas4, cas5, cas6, cas7, cas8
