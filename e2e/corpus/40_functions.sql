--- Functions, procedures and DO blocks of users: what their bodies read and write says where they run.

DROP TABLE IF EXISTS fn_user, fn_post, fn_ref, fn_log CASCADE

DROP SCHEMA IF EXISTS fn_app CASCADE

CREATE TABLE fn_user (user_id int PRIMARY KEY, name text, posts int NOT NULL DEFAULT 0)

CREATE TABLE fn_post (user_id int, n int, title text, PRIMARY KEY (user_id, n))

CREATE TABLE fn_ref (id int PRIMARY KEY, name text, plays int NOT NULL DEFAULT 0)

INSERT INTO fn_user (user_id, name) SELECT i, 'u' || i FROM generate_series(1, 12) i

INSERT INTO fn_post SELECT u, n, 'p' || u || n FROM generate_series(1, 12) u, generate_series(1, 3) n

INSERT INTO fn_ref (id, name) VALUES (1, 'a'), (2, 'b')

--- SQL

CREATE FUNCTION fn_posts(int) RETURNS SETOF fn_post LANGUAGE sql STABLE AS $$ SELECT * FROM fn_post WHERE user_id = $1 $$

CREATE FUNCTION fn_count(u int) RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM fn_post p WHERE p.user_id = u $$

CREATE FUNCTION fn_plus(a int, b int DEFAULT 1) RETURNS int LANGUAGE sql AS $$ SELECT a + b $$

CREATE FUNCTION fn_name(t int) RETURNS text LANGUAGE sql AS $$ SELECT name FROM fn_ref WHERE id = t $$

CREATE FUNCTION fn_play(t int) RETURNS int LANGUAGE sql AS $$ UPDATE fn_ref SET plays = plays + 1 WHERE id = t RETURNING plays $$

CREATE FUNCTION fn_all() RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM fn_post $$

SELECT * FROM fn_posts(3)

-- params: 4
SELECT n, title FROM fn_posts($1) WHERE n > 1 ORDER BY n

SELECT fn_count(3), fn_count(u => 3), fn_plus(3), fn_plus(3, 4), fn_plus(b => 5, a => 1), fn_name(2)

SELECT user_id, fn_count(user_id) FROM fn_user

SELECT user_id, fn_count(user_id) FROM fn_user WHERE fn_count(user_id) > 2 ORDER BY user_id LIMIT 3

SELECT u.name, p.title FROM fn_user u, fn_posts(u.user_id) p WHERE u.user_id IN (2, 3) AND p.n = 1

SELECT name, (SELECT fn_count(user_id)) FROM fn_user WHERE user_id = 5

SELECT fn_name(id), fn_plus(id) FROM fn_ref ORDER BY id

SELECT u.name, fn_name(1) FROM fn_user u ORDER BY u.user_id LIMIT 2

SELECT sum(fn_plus(n)), count(*) FROM fn_post

SELECT fn_play(1)

SELECT fn_play(1), fn_play(2)

SELECT * FROM fn_ref ORDER BY id

SELECT fn_all()

-- expect: refused
SELECT sum(fn_count(user_id)) FROM fn_user

SELECT sum(fn_count(user_id)) FROM fn_user WHERE user_id = 4

INSERT INTO fn_user (user_id, name) VALUES (fn_plus(20), 'x')

INSERT INTO fn_user (user_id, name, posts) VALUES (22, fn_name(1), fn_plus(1)) RETURNING *

UPDATE fn_user SET posts = fn_count(user_id)

SELECT * FROM fn_user ORDER BY user_id

UPDATE fn_user SET posts = fn_count(3) WHERE user_id = 3 RETURNING posts

DELETE FROM fn_user WHERE user_id = fn_plus(21) AND fn_name(2) = 'b'

DELETE FROM fn_user WHERE user_id > 12

--- Overloads, the search path, a function that calls another one or itself

CREATE SCHEMA fn_app

CREATE TABLE fn_app.fn_ref (id int PRIMARY KEY, name text)

INSERT INTO fn_app.fn_ref VALUES (1, 'app')

CREATE FUNCTION fn_app.fn_name(t int) RETURNS text LANGUAGE sql SET search_path = fn_app AS $$ SELECT name FROM fn_ref WHERE id = t $$

CREATE FUNCTION fn_name(t text) RETURNS text LANGUAGE sql SECURITY DEFINER AS $$ SELECT name || '!' FROM fn_ref WHERE name = t $$

SELECT fn_name(1), fn_name('b'), fn_app.fn_name(1)

CREATE FUNCTION fn_both(u int) RETURNS text LANGUAGE sql AS $$ SELECT fn_count(u) || fn_app.fn_name(1) $$

SELECT fn_both(7)

CREATE FUNCTION fn_factorial(n int) RETURNS numeric LANGUAGE plpgsql AS $$ BEGIN IF n < 2 THEN RETURN 1; END IF; RETURN n * fn_factorial(n - 1); END $$

SELECT fn_factorial(10)

CREATE FUNCTION fn_many(VARIADIC list int[]) RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM fn_ref WHERE id = ANY (list) $$

SELECT fn_many(1, 2, 3), fn_many(VARIADIC ARRAY[1])

-- from: 14
CREATE FUNCTION fn_atomic(u int) RETURNS text BEGIN ATOMIC SELECT title FROM fn_post WHERE user_id = u AND n = 2; END

-- from: 14
SELECT fn_atomic(6)

-- from: 14
CREATE FUNCTION fn_return(u int) RETURNS bigint RETURN (SELECT count(*) FROM fn_post WHERE user_id = u AND n > 1)

-- from: 14
SELECT fn_return(6)

--- A function that is replaced

CREATE OR REPLACE FUNCTION fn_name(t int) RETURNS text LANGUAGE sql AS $$ SELECT name FROM fn_user WHERE user_id = t $$

SELECT fn_name(2)

-- expect: refused
SELECT fn_name(id) FROM fn_ref

BEGIN

CREATE OR REPLACE FUNCTION fn_name(t int) RETURNS text LANGUAGE sql AS $$ SELECT name FROM fn_ref WHERE id = t $$

SELECT fn_name(id) FROM fn_ref ORDER BY id

ROLLBACK

SELECT fn_name(2)

--- PL/pgSQL

CREATE FUNCTION fn_add(u int, what text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  number int := 1;
  who fn_user%ROWTYPE;
BEGIN
  SELECT * INTO who FROM fn_user WHERE user_id = u;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'no user %', u USING ERRCODE = 'no_data_found';
  END IF;
  SELECT coalesce(max(n), 0) + 1 INTO number FROM fn_post WHERE user_id = who.user_id;
  INSERT INTO fn_post (user_id, n, title) VALUES (u, number, what);
  UPDATE fn_user SET posts = posts + 1 WHERE user_id = who.user_id;
  RETURN number;
END $$

SELECT fn_add(3, 'new')

SELECT fn_add(3, 'newer') AS n

SELECT fn_add(99, 'nobody')

SELECT title FROM fn_post WHERE user_id = 3 ORDER BY n

SELECT posts FROM fn_user WHERE user_id = 3

CREATE FUNCTION fn_loop(u int) RETURNS TABLE (title text, total bigint) LANGUAGE plpgsql AS $$
DECLARE r record;
BEGIN
  FOR r IN SELECT * FROM fn_user WHERE user_id = u LOOP
    RETURN QUERY SELECT p.title, (SELECT count(*) FROM fn_post x WHERE x.user_id = r.user_id) FROM fn_post p WHERE p.user_id = r.user_id;
  END LOOP;
END $$

SELECT * FROM fn_loop(5)

CREATE FUNCTION fn_try(u int) RETURNS text LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO fn_post VALUES (u, 1, 'again');
  RETURN 'new';
EXCEPTION WHEN unique_violation THEN
  UPDATE fn_post SET title = 'again' WHERE user_id = u AND n = 1;
  RETURN 'old';
END $$

SELECT fn_try(5), fn_try(5)

SELECT title FROM fn_post WHERE user_id = 5 AND n = 1

CREATE FUNCTION fn_dynamic(t text) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE n bigint; BEGIN EXECUTE format('SELECT count(*) FROM %I', t) INTO n; RETURN n; END $$

SELECT fn_dynamic('fn_ref')

CREATE FUNCTION fn_literal(u int) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE n bigint; BEGIN EXECUTE 'SELECT count(*) FROM fn_ref WHERE id >= $1' INTO n USING u; RETURN n; END $$

SELECT fn_literal(1)

--- A variable that may have changed tells nothing of a key

CREATE FUNCTION fn_changed(u int) RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN u := u + 1; RETURN (SELECT count(*) FROM fn_post WHERE user_id = u); END $$

SELECT fn_changed(3)

CREATE FUNCTION fn_perhaps(u int) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE v int := u; BEGIN IF v > 2 THEN v := 1; END IF; RETURN (SELECT count(*) FROM fn_post WHERE user_id = v); END $$

SELECT fn_perhaps(3)

CREATE FUNCTION fn_same(u int) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE v int := u; w int; BEGIN w := v; RETURN (SELECT count(*) FROM fn_post WHERE user_id = w); END $$

SELECT fn_same(3)

--- Procedures

CREATE PROCEDURE fn_reset(u int) LANGUAGE plpgsql AS $$ BEGIN UPDATE fn_user SET posts = 0 WHERE user_id = u; END $$

CALL fn_reset(3)

-- params: 4
CALL fn_reset($1)

CREATE PROCEDURE fn_give(u int, INOUT total int) LANGUAGE plpgsql AS $$ BEGIN CALL fn_reset(u); SELECT posts + total INTO total FROM fn_user WHERE user_id = u; END $$

CALL fn_give(4, 5)

CREATE PROCEDURE fn_rename(t int, to_name text) LANGUAGE sql AS $$ UPDATE fn_ref SET name = to_name WHERE id = t $$

CALL fn_rename(2, 'z')

SELECT name FROM fn_ref ORDER BY id

CREATE PROCEDURE fn_commits(u int) LANGUAGE plpgsql AS $$ BEGIN UPDATE fn_user SET posts = 8 WHERE user_id = u; COMMIT; UPDATE fn_user SET posts = posts + 1 WHERE user_id = u; END $$

-- protocol: simple
CALL fn_commits(6)

SELECT posts FROM fn_user WHERE user_id = 6

BEGIN

CALL fn_commits(6)

ROLLBACK

CALL fn_missing(1)

SELECT fn_missing(1)

SELECT fn_count(1, 2, 3)

--- DO

DO $$ BEGIN UPDATE fn_user SET posts = 7 WHERE user_id = 2; END $$

DO $$ DECLARE r record; BEGIN FOR r IN SELECT * FROM fn_ref LOOP UPDATE fn_ref SET plays = r.id WHERE id = r.id; END LOOP; END $$

SELECT posts, (SELECT sum(plays) FROM fn_ref) FROM fn_user WHERE user_id = 2

DO $$ BEGIN RAISE NOTICE 'there are %', (SELECT count(*) FROM fn_ref); END $$

DO $$ BEGIN PERFORM fn_add(8, 'by DO'); END $$

SELECT title FROM fn_post WHERE user_id = 8 ORDER BY n

DO $$ BEGIN UPDATE fn_user SET posts = 0; END $$

DO $$ BEGIN INSERT INTO fn_ref VALUES (9, floor(random())::text); END $$

DO $$ DECLARE n int := 10; BEGIN INSERT INTO fn_ref VALUES (n, random()::text); END $$

DROP FUNCTION fn_posts, fn_count, fn_plus, fn_name(int), fn_name(text), fn_play, fn_all, fn_both, fn_factorial, fn_many, fn_add, fn_loop, fn_try, fn_dynamic, fn_literal, fn_changed, fn_perhaps, fn_same

-- from: 14
DROP FUNCTION fn_atomic, fn_return

DROP PROCEDURE fn_reset, fn_give, fn_rename, fn_commits

DROP SCHEMA fn_app CASCADE

DROP TABLE fn_user, fn_post, fn_ref

--- Rows whose ids come from a sequence

CREATE TABLE fn_item (id serial PRIMARY KEY, user_id int NOT NULL, what text)

CREATE TABLE fn_event (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, user_id int NOT NULL, item int)

CREATE FUNCTION fn_make(u int, what text) RETURNS int LANGUAGE sql AS $$ INSERT INTO fn_item (user_id, what) VALUES (u, what) RETURNING id $$

CREATE FUNCTION fn_make_many(u int, n int) RETURNS SETOF fn_item LANGUAGE plpgsql AS $$
DECLARE made fn_item;
BEGIN
  FOR i IN 1..n LOOP
    INSERT INTO fn_item (user_id, what) VALUES (u, 'many' || i) RETURNING * INTO made;
    INSERT INTO fn_event (user_id, item) VALUES (u, made.id);
    RETURN NEXT made;
  END LOOP;
END $$

SELECT fn_make(1, 'a')

SELECT fn_make(2, 'b')

SELECT fn_make(3, 'c'), fn_make(3, 'd')

-- params: 4 | e
SELECT fn_make($1, $2)

SELECT currval('fn_item_id_seq'), lastval()

SELECT * FROM fn_make_many(5, 3)

SELECT * FROM fn_make_many(6, 2)

INSERT INTO fn_item (user_id, what) VALUES (7, 'by itself') RETURNING id

BEGIN

SELECT fn_make(8, 'f')

SELECT * FROM fn_make_many(9, 4)

SELECT fn_make(9, 'g')

ROLLBACK

SELECT fn_make(2, 'h')

SELECT id, user_id, what FROM fn_item ORDER BY id

SELECT id, user_id, item FROM fn_event ORDER BY id

DO $$ BEGIN PERFORM fn_make(10, 'by DO'); END $$

SELECT id FROM fn_item WHERE user_id = 10

-- expect: refused
SELECT fn_make(user_id, 'each') FROM fn_item

DROP FUNCTION fn_make, fn_make_many

DROP TABLE fn_item, fn_event
