--- Sequence functions anywhere in a statement, and numbers of rows that a SELECT gives.

DROP TABLE IF EXISTS sc_key, sc_ref, sc_many, sc_none CASCADE

DROP SEQUENCE IF EXISTS sc_s

CREATE TABLE sc_key (user_id int PRIMARY KEY, n bigint, t text)

CREATE TABLE sc_ref (id serial PRIMARY KEY, t text, at timestamptz NOT NULL DEFAULT now())

CREATE TABLE sc_none (id int PRIMARY KEY)

CREATE SEQUENCE sc_s START 100

INSERT INTO sc_ref (t) VALUES ('one')

SELECT currval(pg_get_serial_sequence('sc_ref', 'id'))

SELECT setval(pg_get_serial_sequence('sc_ref', 'id'), 10)

SELECT currval(pg_get_serial_sequence('sc_none', 'id'))

SELECT nextval('sc_s') FROM generate_series(1, 3)

SELECT currval('sc_s'), lastval()

SELECT 'ID-' || nextval('sc_s')

SELECT nextval('sc_s')::int, lpad(nextval('sc_s')::text, 6, '0') AS code, CAST(nextval('sc_s') AS text)

SELECT coalesce(NULL, nextval('sc_s')), CASE WHEN false THEN nextval('sc_s') END

SELECT currval('sc_s')

-- params: sc_s
SELECT nextval($1)

SELECT lastval(), lastval()::int, lastval() - 1

SELECT nextval('sc_s') AS a, generate_series(1, 2)

SELECT * FROM (SELECT nextval('sc_s') AS n) x

WITH x AS (SELECT nextval('sc_s') AS n) SELECT n, n + 1 FROM x

SELECT setval('sc_s', 100 + 100), setval('sc_s', 300 + 1, 1 = 2)

SELECT nextval('sc_s'), currval('sc_s')

INSERT INTO sc_key (user_id, t) VALUES (1, 'K-' || nextval('sc_s')), (2, 'K-' || currval('sc_s')), (3, currval('sc_s')::text) RETURNING *

INSERT INTO sc_key (user_id, n) SELECT i, nextval('sc_s') FROM generate_series(4, 6) i RETURNING *

INSERT INTO sc_key (user_id, n) VALUES (7, coalesce(nextval('sc_s'), 1)) RETURNING *

INSERT INTO sc_key (user_id, n) VALUES (generate_series(8, 9), nextval('sc_s')) RETURNING *

SELECT currval('sc_s')

SELECT nextval('sc_s') FROM sc_key

SELECT nextval('sc_s') FROM sc_key WHERE user_id = 3

SELECT nextval('sc_s') FROM sc_key WHERE user_id = 33

SELECT user_id, n FROM sc_key WHERE n = currval('sc_s') - 7

-- params: 2
UPDATE sc_key SET n = currval('sc_s') WHERE user_id = $1 RETURNING n

DELETE FROM sc_key WHERE n = lastval()

INSERT INTO sc_ref (t) SELECT 'two'

SELECT currval('sc_ref_id_seq'), lastval()

INSERT INTO sc_ref (t) SELECT 's' || i FROM generate_series(1, 3) i RETURNING id, t

-- params: w
INSERT INTO sc_ref (t, at) SELECT $1, now() WHERE NOT EXISTS (SELECT 1 FROM sc_ref WHERE t = $1) RETURNING id

INSERT INTO sc_ref (t, at) SELECT 'w', now() WHERE NOT EXISTS (SELECT 1 FROM sc_ref WHERE t = 'w') RETURNING id

UPDATE sc_ref SET id = nextval('sc_s') WHERE t = 'none'

BEGIN

UPDATE sc_ref SET id = 100000 + nextval('sc_s') WHERE t = 'w' RETURNING id

-- each user reads the copy on another shard
SELECT k.user_id, r.id FROM sc_key k, sc_ref r WHERE r.t = 'w'

ROLLBACK

UPDATE sc_ref SET t = t || nextval('sc_s') WHERE id = 10 RETURNING t

SELECT id, t FROM sc_ref ORDER BY id

BEGIN

SELECT nextval('sc_s') FROM generate_series(1, 2)

INSERT INTO sc_ref (t) SELECT 'within' RETURNING id

SELECT currval('sc_s'), lastval()

ROLLBACK

SELECT currval('sc_s'), lastval()

WITH r AS (INSERT INTO sc_ref (t) VALUES ('with') RETURNING id) SELECT id FROM r

SELECT currval('sc_none_id_seq')

BEGIN

CREATE TABLE sc_many (id serial PRIMARY KEY, x int)

COPY sc_many (x) FROM STDIN
-- data:
1
2

SELECT * FROM sc_many ORDER BY id

INSERT INTO sc_many (x) VALUES (3) RETURNING id

COPY sc_many (x) FROM STDIN
-- data:
4

SELECT * FROM sc_many ORDER BY id

COMMIT

SELECT currval('sc_many_id_seq')

INSERT INTO sc_many (x) VALUES (5) RETURNING id

BEGIN

ALTER SEQUENCE sc_many_id_seq INCREMENT 10 MAXVALUE 20

COPY sc_many (x) FROM STDIN
-- data:
6

COPY sc_many (x) FROM STDIN
-- data:
7

ROLLBACK

COPY sc_many (x) FROM STDIN
-- data:
8

SELECT * FROM sc_many ORDER BY id

-- expect: refused
UPDATE sc_key SET n = nextval('sc_s')

INSERT INTO sc_key (user_id, n) VALUES (119, coalesce(nextval('sc_s'), 1)), (118, 2)

-- expect: refused
WITH x AS (INSERT INTO sc_key (user_id) VALUES (17) RETURNING user_id) UPDATE sc_key SET n = nextval('sc_s') WHERE user_id = 17

DROP TABLE sc_key, sc_ref, sc_many, sc_none

DROP SEQUENCE sc_s
