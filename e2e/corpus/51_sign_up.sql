--- Functions that insert rows whose shard key comes from a sequence.

DROP TABLE IF EXISTS users, profiles CASCADE

CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE, name text)

CREATE TABLE profiles (user_id bigint REFERENCES users, bio text)

CREATE FUNCTION sign_up(e text, n text) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE new_id bigint;
BEGIN
  INSERT INTO users (email, name) VALUES (e, n) RETURNING id INTO new_id;
  INSERT INTO profiles (user_id, bio) VALUES (new_id, 'hello ' || n);
  UPDATE users SET name = upper(name) WHERE id = new_id;
  RETURN new_id;
END $$

SELECT sign_up('a', 'ann')

SELECT sign_up('b', 'bob')

-- params: c | cat
SELECT sign_up($1, $2)

-- params: d | dan
SELECT * FROM sign_up($1, $2) AS id

SELECT sign_up('e', 'eve') AS "Id"

-- protocol: simple
SELECT currval('users_id_seq'), lastval()

SELECT * FROM users ORDER BY id

SELECT u.id, u.email, p.bio FROM users u JOIN profiles p ON p.user_id = u.id ORDER BY 1

CREATE FUNCTION add_user(e text) RETURNS users LANGUAGE sql AS $$ INSERT INTO users (email) VALUES (e) RETURNING * $$

SELECT * FROM add_user('f')

SELECT * FROM add_user('g')

SELECT (add_user('h')).email

CREATE FUNCTION add_two(e text) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
  IF e IS NULL THEN
    RETURN 0;
  END IF;
  RETURN sign_up(e, 'nested');
END $$

SELECT add_two('i')

SELECT add_two(NULL)

SELECT add_two('j')

CREATE PROCEDURE register(e text) LANGUAGE plpgsql AS $$ BEGIN PERFORM sign_up(e, 'proc'); END $$

CALL register('k')

CALL register('l')

BEGIN

SELECT sign_up('m', 'one')

INSERT INTO users (email) VALUES ('n') RETURNING id

SELECT sign_up('o', 'two')

SELECT sign_up('p', 'three')

SELECT count(*) FROM users

ROLLBACK

DO $$ DECLARE i bigint; BEGIN INSERT INTO users (email) VALUES ('do') RETURNING id INTO i; INSERT INTO profiles (user_id) VALUES (i); END $$

PREPARE su AS SELECT sign_up($1, $2)

-- protocol: simple
EXECUTE su ('prepared', 'p')

-- protocol: simple
EXECUTE su ('prepared ' || 'again', 'q')

SELECT * FROM users ORDER BY id

SELECT u.id, p.bio FROM users u JOIN profiles p ON p.user_id = u.id ORDER BY 1

--- From here on PostgreSQL takes more numbers than the proxy.

-- expect: refused
SELECT sign_up('x', 'x'), sign_up('y', 'y')

-- expect: refused
SELECT sign_up(x, x) FROM (VALUES ('p'), ('q')) v(x)

-- expect: refused
SELECT sign_up('r' || g, 'r') FROM generate_series(1, 2) g

-- expect: refused
SELECT sign_up(NULL, 's'), generate_series(1, 2)

-- expect: refused
SELECT sign_up('t' || generate_series(1, 2), 't')

CREATE FUNCTION add_many(n int) RETURNS void LANGUAGE plpgsql AS $$ BEGIN FOR i IN 1..n LOOP INSERT INTO users (name) VALUES ('many'); END LOOP; END $$

SELECT add_many(2)

CREATE FUNCTION add_pair() RETURNS void LANGUAGE sql AS $$ INSERT INTO users (name) VALUES ('pair'), ('pair') $$

SELECT add_pair()

DROP FUNCTION add_pair, add_many, add_two, add_user, sign_up

DROP PROCEDURE register

DROP TABLE profiles, users

--- Calls in one Query, in a trigger, and behind EXECUTE.

DROP TABLE IF EXISTS lent_user, lent_item, lent_ref CASCADE

CREATE TABLE lent_user (user_id bigserial PRIMARY KEY, name text)

CREATE TABLE lent_item (id serial, user_id bigint, what text, PRIMARY KEY (user_id, id))

CREATE FUNCTION lent_add(u bigint, w text) RETURNS int LANGUAGE sql AS 'INSERT INTO lent_item (user_id, what) VALUES (u, w) RETURNING id'

-- protocol: simple
SELECT lent_add(2, 'a'); SELECT lent_add(3, 'b'); SELECT lent_add(4, 'c')

-- protocol: simple
SELECT lent_add(2, 'd'); SELECT lent_add(2, 'e')

SELECT count(*) - count(DISTINCT id) FROM lent_item

CREATE FUNCTION lent_welcome() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM lent_add(NEW.user_id, 'welcome ' || NEW.name); RETURN NULL; END $$

CREATE TRIGGER welcome AFTER INSERT ON lent_user FOR EACH ROW EXECUTE FUNCTION lent_welcome()

INSERT INTO lent_user (name) VALUES ('x'), ('y'), ('z')

SELECT count(*), count(*) - count(DISTINCT id) FROM lent_item

CREATE TABLE lent_ref (id serial PRIMARY KEY, name text)

PREPARE lent AS INSERT INTO lent_ref (name) SELECT 'x' || g FROM generate_series(1, 2) g

-- protocol: simple
EXECUTE lent

-- protocol: simple
SELECT currval('lent_ref_id_seq')

DEALLOCATE lent

DROP TABLE lent_user, lent_item, lent_ref CASCADE

DROP FUNCTION lent_add, lent_welcome
