--- Values of another type than the shard key's.

DROP TABLE IF EXISTS kv_int, kv_whole, kv_any, kv_text CASCADE

DROP DOMAIN IF EXISTS kv_id

CREATE DOMAIN kv_id AS bigint

CREATE TABLE kv_int (id int, user_id bigint)

CREATE TABLE kv_whole (id int, user_id numeric(20, 0))

CREATE TABLE kv_any (id int, user_id numeric)

CREATE TABLE kv_text (id int, user_id text)

INSERT INTO kv_int VALUES (1, 1), (2, 4.4), (3, -2.5), (4, 1e1), (5, 9007199254740992), (6, 9007199254740993)

INSERT INTO kv_int VALUES (7, 2.5::float8), (8, - 7.5::float4), (9, 6::kv_id), (10, CAST('8' AS text)::int), (11, 11.55::numeric(5, 1)), (12, NULL::float8) RETURNING *

INSERT INTO kv_int VALUES (13, 1e30), (14, 1)

INSERT INTO kv_whole VALUES (1, 1.4), (2, '2.5'), (3, 3e0), (4, 4.6::float8), (5, 'NaN'), (6, '1E+2')

INSERT INTO kv_any VALUES (1, 1.50), (2, 0.00012), (3, 8), (4, 8.00000000000000000001), (5, '-Infinity'), (6, 7.5), (7, 12345.678)

INSERT INTO kv_text VALUES (1, 5), (2, 007), (3, 1.50), (4, -3), (5, 1e2), (6, 2.5::float8)

COPY kv_whole FROM STDIN
-- data:
10	7.6
11	1e1

INSERT INTO kv_whole SELECT id + 20, user_id FROM kv_any WHERE id <> 5

SELECT id FROM kv_int WHERE user_id IN (4, -3, 10, 2, -8, 6, 8, 12) ORDER BY id

SELECT id FROM kv_whole WHERE user_id IN (2, 3, 8, 10, 100, 'NaN', 12346) ORDER BY id

SELECT id FROM kv_any WHERE user_id IN ('1.5', '12e-5', '-Infinity', '12345.6780') ORDER BY id

SELECT id FROM kv_text WHERE user_id IN ('5', '7', '1.50', '-3', '100', '2.5') ORDER BY id

-- protocol: simple
PREPARE kv_numeric (numeric) AS SELECT count(*) FROM kv_int WHERE user_id = $1

-- protocol: simple
EXECUTE kv_numeric (4.0)

-- protocol: simple
EXECUTE kv_numeric (4.4)

-- protocol: simple
PREPARE kv_cast (numeric) AS SELECT count(*) FROM kv_int WHERE user_id = $1::int

-- protocol: simple
EXECUTE kv_cast (4.4)

-- protocol: simple
PREPARE kv_float (float8) AS SELECT count(*) FROM kv_int WHERE user_id = $1

-- protocol: simple
EXECUTE kv_float (10)

-- protocol: simple
EXECUTE kv_float (9007199254740992)

-- protocol: simple
PREPARE kv_list (float8) AS SELECT count(*) FROM kv_int WHERE user_id IN ($1, '10.0')

-- protocol: simple
EXECUTE kv_list (4)

-- protocol: simple
PREPARE kv_near (float8) AS UPDATE kv_any SET id = -id WHERE user_id = $1

-- protocol: simple
EXECUTE kv_near (8)

-- protocol: simple
PREPARE kv_store (float8, numeric, int) AS INSERT INTO kv_int VALUES (20, $1), (21, $2), (22, $3) RETURNING *

-- protocol: simple
EXECUTE kv_store (2.5, 2.5, 2)

-- protocol: simple
DEALLOCATE ALL

DROP TABLE kv_int, kv_whole, kv_any, kv_text

DROP DOMAIN kv_id
