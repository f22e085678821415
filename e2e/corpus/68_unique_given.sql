--- Columns whose default makes unique values: a value that the client gives is compared with the rows of all shards.

DROP TABLE IF EXISTS ug_plain, ug_serial, ug_random, ug_late, ug_same, ug_cycle, ug_kept, ug_parts, ug_conc, ug_coll CASCADE

CREATE TABLE ug_plain (user_id bigint, id uuid PRIMARY KEY)

INSERT INTO ug_plain VALUES (1, '00000000-0000-0000-0000-000000000001')

INSERT INTO ug_plain VALUES (3, '00000000-0000-0000-0000-000000000001')

INSERT INTO ug_plain VALUES (4, '00000000-0000-0000-0000-000000000001') ON CONFLICT DO NOTHING

SELECT * FROM ug_plain

CREATE TABLE ug_serial (user_id bigint, id bigserial PRIMARY KEY, n serial UNIQUE)

INSERT INTO ug_serial (user_id) VALUES (1)

INSERT INTO ug_serial VALUES (3, 1, 500)

-- params: 4 | 1
INSERT INTO ug_serial (user_id, id, n) VALUES ($1, $2, 500)

INSERT INTO ug_serial VALUES (2, 100, 100), (4, 100, 101)

INSERT INTO ug_serial VALUES (2, 100, 100), (4, 101, 101)

INSERT INTO ug_serial SELECT 1, id, 600 FROM ug_serial WHERE user_id = 4

INSERT INTO ug_serial SELECT user_id, 1, 600 FROM ug_serial WHERE user_id = 4

INSERT INTO ug_serial (user_id, id, n) VALUES (4, 101, 700) ON CONFLICT (id) DO UPDATE SET n = 100

COPY ug_serial FROM STDIN
-- data:
2	300	300
3	101	301

UPDATE ug_serial SET n = 1 WHERE user_id = 4

UPDATE ug_serial SET n = 7

UPDATE ug_serial SET n = n + 1000, id = id

UPDATE ug_serial SET user_id = 1 WHERE id = 101

BEGIN

INSERT INTO ug_serial VALUES (1, 200, 200)

SAVEPOINT a

INSERT INTO ug_serial VALUES (3, 200, 201)

ROLLBACK TO a

DELETE FROM ug_serial WHERE id = 200

INSERT INTO ug_serial VALUES (3, 200, 201)

COMMIT

ALTER TABLE ug_serial RENAME id TO number

INSERT INTO ug_serial VALUES (4, 200, 800)

ALTER TABLE ug_serial ALTER n TYPE bigint

INSERT INTO ug_serial VALUES (4, 800, 201)

SELECT * FROM ug_serial ORDER BY number

CREATE TABLE ug_random (user_id bigint, id uuid PRIMARY KEY DEFAULT gen_random_uuid())

INSERT INTO ug_random VALUES (1, '00000000-0000-0000-0000-000000000001'), (2, DEFAULT)

INSERT INTO ug_random VALUES (3, '00000000-0000-0000-0000-000000000001')

CREATE TABLE ug_parts (user_id bigint, id serial, day int, PRIMARY KEY (id, day)) PARTITION BY RANGE (day)

CREATE TABLE ug_parts_1 PARTITION OF ug_parts FOR VALUES FROM (0) TO (10)

INSERT INTO ug_parts VALUES (1, 5, 1), (3, 5, 2)

INSERT INTO ug_parts VALUES (4, 5, 2)

--- The rows that are there are compared when the index is made.

CREATE TABLE ug_late (user_id bigint, id uuid DEFAULT gen_random_uuid(), n serial)

INSERT INTO ug_late VALUES (1, '00000000-0000-0000-0000-000000000001', 9), (3, '00000000-0000-0000-0000-000000000001', 9)

ALTER TABLE ug_late ADD PRIMARY KEY (id)

CREATE UNIQUE INDEX ug_late_n ON ug_late (n)

CREATE UNIQUE INDEX CONCURRENTLY ug_late_n ON ug_late (n)

DELETE FROM ug_late WHERE user_id = 3

ALTER TABLE ug_late ADD PRIMARY KEY (id)

REINDEX INDEX ug_late_n

INSERT INTO ug_late VALUES (3, '00000000-0000-0000-0000-000000000001', 10)

INSERT INTO ug_late VALUES (3, '00000000-0000-0000-0000-000000000002', 9)

--- Defaults that repeat.

CREATE TABLE ug_same (user_id bigint, id uuid UNIQUE DEFAULT '00000000-0000-0000-0000-000000000001')

INSERT INTO ug_same (user_id) VALUES (1)

INSERT INTO ug_same (user_id) VALUES (3)

CREATE TABLE ug_cycle (user_id bigint, id serial UNIQUE)

ALTER SEQUENCE ug_cycle_id_seq MAXVALUE 2 CYCLE

INSERT INTO ug_cycle (user_id) VALUES (1), (1)

INSERT INTO ug_cycle (user_id) VALUES (3)

CREATE TABLE ug_kept (user_id bigint, id uuid UNIQUE)

INSERT INTO ug_kept VALUES (1, '00000000-0000-0000-0000-000000000001')

ALTER TABLE ug_kept ALTER id SET DEFAULT gen_random_uuid()

INSERT INTO ug_kept VALUES (3, '00000000-0000-0000-0000-000000000001')

INSERT INTO ug_kept VALUES (3, '00000000-0000-0000-0000-000000000001') ON CONFLICT DO NOTHING

--- CREATE UNIQUE INDEX CONCURRENTLY that fails leaves an invalid index.

CREATE TABLE ug_conc (user_id bigint, e text)

INSERT INTO ug_conc VALUES (1, 'a'), (3, 'a')

CREATE UNIQUE INDEX CONCURRENTLY ug_conc_e ON ug_conc (lower(e))

SELECT indisvalid FROM pg_index WHERE indexrelid = 'ug_conc_e'::regclass

REINDEX INDEX ug_conc_e

DELETE FROM ug_conc WHERE user_id = 3

REINDEX INDEX ug_conc_e

SELECT indisvalid FROM pg_index WHERE indexrelid = 'ug_conc_e'::regclass

INSERT INTO ug_conc VALUES (3, 'A')

--- An index with another collation than its column.

CREATE TABLE ug_coll (user_id bigint, e text)

CREATE UNIQUE INDEX ON ug_coll (e COLLATE "POSIX")

INSERT INTO ug_coll VALUES (1, 'Ab')

INSERT INTO ug_coll VALUES (3, 'Ab') ON CONFLICT (e) DO NOTHING

SELECT * FROM ug_coll

DROP TABLE ug_plain, ug_serial, ug_random, ug_late, ug_same, ug_cycle, ug_kept, ug_parts, ug_conc, ug_coll

--- The function of an index calls another one by its plain name.

CREATE SCHEMA ug

CREATE FUNCTION ug.ug_inner(e text) RETURNS text LANGUAGE sql IMMUTABLE AS 'SELECT lower(e)'

CREATE FUNCTION ug.ug_outer(e text) RETURNS text LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN ug_inner(e); END'

SET search_path = ug, public

CREATE TABLE public.ug_calls (user_id bigint, e text)

CREATE UNIQUE INDEX ON ug_calls (ug_outer(e))

INSERT INTO ug_calls VALUES (1, 'a')

INSERT INTO ug_calls VALUES (3, 'A') ON CONFLICT DO NOTHING

DROP TABLE ug_calls

RESET search_path

DROP SCHEMA ug CASCADE
