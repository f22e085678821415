--- Routines that no shard can run alone: the proxy runs their statements one by one.

CREATE TYPE ro_mood AS ENUM ('calm', 'wild')

CREATE TABLE ro_notes (id int PRIMARY KEY, user_id int NOT NULL, body varchar(12), mood ro_mood, tags text[], n numeric(6, 1) DEFAULT 0 CHECK (n >= 0))

INSERT INTO ro_notes SELECT g, g, 'n' || g, 'calm', ARRAY['a "b"', NULL, '\'], 10 FROM generate_series(1, 8) g

CREATE FUNCTION ro_best(most int DEFAULT 3) RETURNS SETOF ro_notes LANGUAGE sql STABLE STRICT AS $$ SELECT * FROM ro_notes ORDER BY body LIMIT most $$

SELECT * FROM ro_best(2)

SELECT to_json(b), pg_typeof(b)::text FROM ro_best(most => 1) b

-- protocol: simple
SELECT ro_best()

-- params: 2 | \N | it's
SELECT *, $2::int, $3::text FROM ro_best($1)

SELECT count(*) FROM ro_best(NULL)

SELECT (SELECT json_agg(x ORDER BY x) FROM ro_best(2) AS b (x)) AS ids

CREATE FUNCTION ro_count(id int) RETURNS int LANGUAGE sql AS $$ SELECT count(*) FROM ro_notes WHERE id > ro_count.id AND id <> $1 + 2 $$

SELECT ro_count(2) + 1, 'x' AS other

SELECT * FROM ro_count(ro_count(5))

WITH c AS (SELECT r FROM ro_count(0) r) SELECT * FROM c

CREATE FUNCTION ro_tags() RETURNS SETOF text[] LANGUAGE sql AS 'SELECT tags FROM ro_notes ORDER BY id LIMIT 2'

-- from: 14
CREATE OR REPLACE FUNCTION ro_tags() RETURNS SETOF text[] LANGUAGE sql BEGIN ATOMIC SELECT tags FROM ro_notes ORDER BY id LIMIT 2; END

SELECT ro_tags() AS t

CREATE FUNCTION ro_sweep() RETURNS void LANGUAGE sql AS $$ UPDATE ro_notes SET body = '' WHERE n > 50; DELETE FROM ro_notes WHERE body = '' $$

SELECT ro_sweep(), 1

CREATE FUNCTION ro_give(a int, b int, amount numeric, OUT rest numeric, OUT mood ro_mood) LANGUAGE plpgsql AS $$ BEGIN
  UPDATE ro_notes t SET n = n + amount, mood = 'wild' WHERE user_id = b RETURNING t.mood INTO mood;
  IF NOT FOUND THEN RAISE 'user % is unknown', b USING ERRCODE = 'no_data_found', HINT = 'not ' || a; END IF;
  UPDATE ro_notes SET n = n - amount WHERE user_id = a RETURNING n INTO STRICT rest;
  PERFORM pg_notify('ro', a::text); END $$

SELECT * FROM ro_give(1, 2, 1.25)

SELECT ro_give(3, 4, 1)::text

SELECT to_json(ro_give(5, 6, 1))

SELECT ro_give(1, 99, 1)

SELECT ro_give(99, 1, 1)

SELECT ro_give(1, 2, 100)

PREPARE ro_prepared (int) AS SELECT * FROM ro_give($1, $1 + 1, 2)

-- protocol: simple
EXECUTE ro_prepared (7)

DEALLOCATE ro_prepared

CREATE FUNCTION ro_swap(a int, b int) RETURNS void LANGUAGE plpgsql AS $$ DECLARE x ro_notes; y ro_notes%ROWTYPE; BEGIN
  SELECT * INTO x FROM ro_notes WHERE user_id = a FOR UPDATE; SELECT * FROM ro_notes WHERE user_id = b INTO y;
  UPDATE ro_notes SET body = y.body WHERE user_id = a; UPDATE ro_notes SET (body, tags) = (x.body, x.tags) WHERE user_id = b; END $$

SELECT ro_swap(1, 2)

-- params: 2 | 7
SELECT ro_swap($1, $2)

SELECT ro_swap(3, 6) IS NULL

SELECT * FROM ro_notes ORDER BY id

CREATE FUNCTION ro_walk(int) RETURNS TABLE (step int, said text) LANGUAGE plpgsql SET timezone = 'Asia/Tokyo' SET search_path FROM CURRENT AS $$
<<outermost>> DECLARE top ALIAS FOR $1; r record; copy ro_notes; short ro_notes.body%TYPE := 'x'; i CONSTANT int NOT NULL := 2.6; t text; BEGIN
  <<rows>> FOR r IN SELECT id, tags, mood FROM ro_notes ORDER BY id LOOP
    CONTINUE WHEN r.id = 2; -- a comment; with a semicolon
    FOR i IN REVERSE 5..1 BY 2 LOOP
      EXIT rows WHEN r.id > top; CONTINUE rows WHEN i < outermost.i;
      step := i; said := to_json(r); RETURN NEXT;
    END LOOP;
  END LOOP rows;
  said := r; RETURN NEXT;
  FOREACH t IN ARRAY r.tags LOOP said := concat(t, found); RETURN NEXT; END LOOP;
  WHILE step < 5 LOOP step = step + 1; CASE step WHEN 1, 4 THEN said := 'four'; ELSE said := timestamptz '2020-01-01 UTC'; END CASE; RETURN NEXT; END LOOP;
  copy.id := '20'; copy.user_id := 20; copy.n := 1.26; INSERT INTO ro_notes VALUES (copy.*); DELETE FROM ro_notes WHERE id = copy.id RETURNING * INTO copy;
  GET DIAGNOSTICS step = ROW_COUNT; said := copy; RETURN NEXT;
  BEGIN short := repeat('x', 13); EXCEPTION WHEN division_by_zero THEN NULL; WHEN data_exception THEN said := SQLSTATE || short; RETURN NEXT; END;
  RETURN QUERY SELECT count(*)::int AS step, mood::text FROM ro_notes GROUP BY mood ORDER BY step, 2;
  RETURN QUERY EXECUTE 'SELECT id, $2 FROM ro_notes WHERE id < $1 ORDER BY 1' USING top, 'it''s'::text;
  ASSERT found, 'rows'; END $$

BEGIN

SELECT * FROM ro_walk(3)

SELECT current_setting('timezone') = 'Asia/Tokyo'

COMMIT

SELECT ro_walk(2)

SELECT * FROM ro_walk(0)

CREATE FUNCTION ro_add(id int, user_id int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE name text; BEGIN
  UPDATE ro_notes SET n = n + 1;
  BEGIN UPDATE ro_notes SET n = n + 100; INSERT INTO ro_notes (id, user_id) VALUES (id, user_id); RETURN 'new';
  EXCEPTION WHEN unique_violation THEN GET STACKED DIAGNOSTICS name = CONSTRAINT_NAME; IF id = 2 THEN RAISE; END IF; END;
  IF id = 3 THEN DELETE FROM ro_notes WHERE id = 3; ELSIF id = 1 THEN RETURN name; END IF; END $$

SELECT ro_add(1, 1)

SELECT ro_add(2, 2)

SELECT ro_add(3, 3)

SELECT ro_add(4, 4)

SELECT ro_add(9, NULL)

SELECT ro_add(9, 9)

CREATE PROCEDURE ro_backfill(INOUT done int, fails bool) LANGUAGE plpgsql AS $$ BEGIN
  FOR k IN 0..2 LOOP UPDATE ro_notes SET body = 'k' || k || fails WHERE id % 3 = k; done := done + 1;
    IF k = 1 THEN ROLLBACK; ELSIF k = 2 AND fails THEN RAISE division_by_zero; ELSE COMMIT; END IF; END LOOP; END $$

CALL ro_backfill(1, false)

CALL ro_backfill(1, true)

BEGIN

CALL ro_backfill(1, false)

ROLLBACK

SELECT * FROM ro_notes ORDER BY id

CREATE TABLE ro_hits (user_id int NOT NULL, day date NOT NULL) PARTITION BY RANGE (day)

CREATE FUNCTION ro_day(d date) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
  EXECUTE format('CREATE TABLE %I PARTITION OF ro_hits FOR VALUES FROM (%L) TO (%L)', 'ro_hits_' || to_char(d, 'DD'), d, d + 1); END $$

DO $$ DECLARE t name; BEGIN PERFORM ro_day('2026-01-01');
  FOR t IN SELECT relname FROM pg_class WHERE oid = 'ro_hits'::regclass LOOP EXECUTE format('ALTER TABLE %I ADD n int; INSERT INTO %1$I SELECT id, ''2026-01-01'' FROM ro_notes', t); END LOOP;
  RAISE NOTICE '% rows', (SELECT count(*) FROM ro_hits); END $$

SELECT count(*), count(n) FROM ro_hits_01

--- The statement would have to read its table in the snapshot from before the call.
-- expect: refused
SELECT ro_sweep(), count(*) FROM ro_notes

-- expect: refused
SELECT ro_count(1) FROM generate_series(1, 2)

CREATE FUNCTION ro_twice() RETURNS bigint LANGUAGE plpgsql STABLE AS $$ DECLARE a bigint := count(*) FROM ro_notes; BEGIN
  RETURN a + (SELECT count(*) FROM ro_hits); EXCEPTION WHEN OTHERS THEN RETURN 0; END $$

-- expect: refused
SELECT ro_twice() AS read_committed

BEGIN ISOLATION LEVEL REPEATABLE READ

SELECT ro_twice()

COMMIT

DROP ROUTINE ro_best, ro_count, ro_tags, ro_sweep, ro_give, ro_swap, ro_walk, ro_add, ro_backfill, ro_day, ro_twice

DROP TABLE ro_notes, ro_hits

DROP TYPE ro_mood

--- PL/pgSQL assigns and converts, and a value stays the same whatever happens to settings and names.

CREATE SCHEMA ro

SET search_path = ro

CREATE DOMAIN code AS varchar(3) NOT NULL

CREATE TYPE pair AS (a int, b text)

CREATE TABLE items (id int PRIMARY KEY, user_id int NOT NULL, c code DEFAULT 'x', p pair DEFAULT (1, 'one'))

INSERT INTO items SELECT g, g FROM generate_series(1, 20) g

CREATE FUNCTION pairs(c code, j json) RETURNS SETOF pair LANGUAGE plpgsql AS $$ DECLARE p pair; BEGIN
  RETURN NEXT p; p := ROW(1.5, true); RETURN NEXT p; p.a := j -> 'a'; RETURN NEXT p;
  IF count(*) FROM items WHERE id = 1 THEN RETURN NEXT ((SELECT count(*)::int FROM items), c::text); END IF;
  IF c = 'bad' THEN RETURN NEXT (1, 'untyped'); ELSIF c = 'dom' THEN RETURN QUERY SELECT id, i.c FROM items i; END IF; END $$

SELECT * FROM pairs('abc', '{"a": 3}')

-- compare: error
SELECT * FROM pairs('abcd', '{}')

DO $$ DECLARE c text; BEGIN FOREACH c IN ARRAY ARRAY['bad', 'dom'] LOOP
  BEGIN PERFORM FROM pairs(c, '{}'); EXCEPTION WHEN datatype_mismatch THEN RAISE NOTICE '%', SQLERRM; END; END LOOP; END $$

DO $$ DECLARE c code; BEGIN PERFORM count(*) FROM items; END $$

DO $$ DECLARE i items; r record; span interval; t regclass; BEGIN
  SELECT * INTO i FROM items WHERE c = 'no'; SELECT ROW(id, p) AS nested, p, c INTO r FROM items ORDER BY id;
  SET LOCAL intervalstyle = sql_standard; span := interval '-1 day' - interval '2 hours'; SET LOCAL intervalstyle = postgres;
  CREATE TABLE early (user_id int); t := 'early'; ALTER TABLE early RENAME TO late; SET LOCAL search_path = pg_catalog;
  RAISE NOTICE '% % % % % %', i.c IS NULL, r.nested, r.p, pg_typeof(r.c), span, t; END $$

DO $$ DECLARE r record; BEGIN SELECT max(id) INTO r FROM items; INSERT INTO late VALUES (r.*); INSERT INTO late SELECT r.*; END $$

DO $$ DECLARE l late; BEGIN ALTER TABLE late ADD n int; INSERT INTO late VALUES (1, 2) RETURNING * INTO l; RAISE NOTICE '%', l.n; END $$

-- expect: refused
DO $$ DECLARE l late := (1, 2); BEGIN ALTER TABLE late DROP n; RAISE NOTICE '%', l; END $$

DO $$ DECLARE d record; BEGIN PERFORM count(*) FROM items; SELECT * INTO d FROM pg_attrdef WHERE adrelid = 'items'::regclass ORDER BY adnum; RAISE NOTICE '%', d.adnum; END $$

--- No handler catches a refusal.
-- expect: refused
DO $$ DECLARE d record; BEGIN PERFORM count(*) FROM items; SELECT * INTO d FROM pg_attrdef; PERFORM pg_get_expr(d.adbin, d.adrelid); EXCEPTION WHEN OTHERS THEN END $$

DO $$ DECLARE list text[]; n int := 0; BEGIN PERFORM count(*) FROM items;
  FOR i IN 1..50000 LOOP list[i] := md5(i::text); n := 1 / (40000 - i); END LOOP;
  EXCEPTION WHEN division_by_zero THEN RAISE NOTICE '% % %', n, cardinality(list), md5(list::text); END $$

CREATE FUNCTION lazy(word text, labels text[], OUT n int) LANGUAGE plpgsql AS $$ DECLARE r record; BEGIN
  n := CASE WHEN current_user = '' THEN word::int ELSE 7 END;
  FOR r IN SELECT labels[id], count(*) FROM items GROUP BY labels[id] LOOP n := n + num_nulls(r.labels); END LOOP;
  FOR r IN SELECT 19 / (20 - g) AS x FROM generate_series(1, 30) g LOOP n := n + r.x; EXIT; END LOOP; END $$

SELECT lazy('abc', '{a}')

-- expect: refused
DO $$ DECLARE n int; BEGIN FOR n IN SELECT 1 / (20 - id) FROM items LOOP EXIT; END LOOP; END $$

CREATE FUNCTION below(word text) RETURNS text LANGUAGE sql STABLE AS $$ SELECT max(pg_collation_for(word)) FROM items WHERE c < word $$

CREATE FUNCTION named(n name) RETURNS text[] LANGUAGE plpgsql STABLE AS $$ DECLARE word text := n; BEGIN
  RETURN ARRAY[upper(below(word))]; END $$

SELECT '"C"' = ANY (named('z'))

DO $$ DECLARE r record; short char(4) := 'a'; BEGIN SELECT 1 AS a, 1 AS b INTO r; SELECT short INTO STRICT short FROM items WHERE user_id <= 1;
  RAISE NOTICE '% %', (SELECT count(*) FROM items WHERE (id, user_id) = r), (SELECT short FROM items ORDER BY id LIMIT 1); END $$

DO $$ DECLARE c text; BEGIN PERFORM i.c, count(*) FROM items i GROUP BY c; END $$

DO $$ DECLARE r record; BEGIN FOR r IN SELECT id FROM items LOOP DO 'BEGIN ALTER TABLE items ADD n int; END'; END LOOP; END $$

DO $$ DECLARE column1 int; BEGIN PERFORM count(*) FROM items; PERFORM column1 FROM (VALUES (7)) v; END $$

DO $$ DECLARE id int := count(*) FROM items; BEGIN INSERT INTO items VALUES (id, 1) ON CONFLICT (id) DO NOTHING; END $$

DO $$ DECLARE r record; BEGIN FOR r IN SELECT id FROM items LOOP TRUNCATE items; END LOOP; END $$

DO $$ DECLARE r record; BEGIN FOR r IN DELETE FROM items RETURNING id LOOP COMMIT; END LOOP; END $$

DO $$ DECLARE n int; BEGIN SET LOCAL plpgsql.extra_errors = too_many_rows; SELECT id INTO n FROM items; END $$

CREATE TABLE marks (user_id int NOT NULL, item int REFERENCES items DEFERRABLE INITIALLY DEFERRED)

DO $$ BEGIN PERFORM count(*) FROM items; INSERT INTO marks VALUES (1, 999); SET CONSTRAINTS ALL IMMEDIATE;
  EXCEPTION WHEN foreign_key_violation THEN RAISE NOTICE 'caught'; END $$

CREATE PROCEDURE batch(k int, INOUT done int) LANGUAGE plpgsql AS $$ BEGIN
  UPDATE items SET c = k WHERE id % 3 = k; done := done + 1; IF k = 1 THEN ROLLBACK; ELSE COMMIT AND CHAIN; END IF; END $$

DO $$ DECLARE n int := 0; began timestamptz := statement_timestamp(); keys CURSOR FOR SELECT DISTINCT id % 3 AS k FROM items ORDER BY 1; BEGIN
  FOR r IN keys LOOP CALL batch(r.k, done => n); END LOOP;
  DELETE FROM items; RAISE '% %', n, began = statement_timestamp(); END $$

DO $$ DECLARE n int := 0; BEGIN CALL batch(2, n); EXCEPTION WHEN invalid_transaction_termination THEN RAISE NOTICE 'not here'; END $$

SELECT c, count(*) FROM items GROUP BY c

RESET search_path

SET client_min_messages = warning

DROP SCHEMA ro CASCADE

RESET client_min_messages

CREATE TABLE ro_odd (user_id int, s text COLLATE "POSIX")

INSERT INTO ro_odd VALUES (1, 'a'), (2, 'B')

CREATE FUNCTION ro_out(OUT n bigint) LANGUAGE sql AS 'SELECT count(*) FROM ro_odd'

SELECT n FROM ro_out() x

-- expect: refused
SELECT x FROM ro_out() x

-- expect: refused
SELECT ro_out() + NULL

-- expect: refused
SELECT set_config('ro.a', '1', true), ro_out()

DO $$ BEGIN DELETE FROM ro_odd; COMMIT; RAISE NOTICE '% %', 1; END $$

DO $$ DECLARE n int; BEGIN DELETE FROM ro_odd; n := '1.5'::jsonb; END $$

DO $$ DECLARE r record; BEGIN FOR r IN SELECT s FROM ro_odd LOOP RAISE NOTICE '% %', pg_collation_for(r.s), (SELECT max(pg_collation_for(r.s)) FROM ro_odd); END LOOP; END $$

-- expect: refused
DO $$ DECLARE f float8; BEGIN SET LOCAL extra_float_digits = -10; f := pi(); PERFORM FROM ro_odd; END $$

CREATE PROCEDURE ro_reset() LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN DELETE FROM ro_odd; RESET ROLE; END $$

CALL ro_reset()

SELECT count(*) FROM ro_odd
