--- Routines that commit run once, on tables with global indexes and foreign keys across shards.

CREATE TABLE ca_users (user_id bigint PRIMARY KEY, name text, sponsor bigint, balance int DEFAULT 100, email text UNIQUE)

CREATE TABLE ca_orders (id bigserial PRIMARY KEY, user_id bigint NOT NULL, state text)

CREATE TABLE ca_notes (user_id bigint NOT NULL, order_id bigint REFERENCES ca_orders)

INSERT INTO ca_users SELECT g, 'u' || g, g + 1, 100, 'e' || g FROM generate_series(1, 8) g

INSERT INTO ca_orders SELECT 100 + g, 1 + g % 8, CASE WHEN g <= 8 THEN 'kept' ELSE 'old' END FROM generate_series(1, 32) g

CREATE PROCEDURE ca_close(u bigint) LANGUAGE plpgsql AS $$ BEGIN
 UPDATE ca_users SET balance = balance - 10 WHERE user_id = u;
 COMMIT;
 LOOP
  DELETE FROM ca_orders WHERE user_id = u AND id IN (SELECT id FROM ca_orders WHERE user_id = u AND state = 'old' LIMIT 2);
  EXIT WHEN NOT FOUND;
  COMMIT;
 END LOOP;
END $$

CALL ca_close(1)

-- params: 2
CALL ca_close($1)

DO $$ BEGIN
 UPDATE ca_users SET balance = balance - 1 WHERE user_id = 4;
 COMMIT;
 INSERT INTO ca_notes VALUES (4, 101), (4, 102), (4, 103);
 COMMIT;
 UPDATE ca_users SET email = 'undone' WHERE user_id = 4;
 ROLLBACK;
 UPDATE ca_users SET email = 'e5' WHERE user_id = 4;
END $$

DO $$ BEGIN UPDATE ca_orders SET state = 'seen' WHERE id = 104; COMMIT; END $$

BEGIN

CALL ca_close(5)

ROLLBACK

CREATE PROCEDURE ca_charge(u bigint) LANGUAGE plpgsql AS $$ BEGIN UPDATE ca_users SET balance = balance - 3 WHERE user_id = u; COMMIT; END $$

DO $$ BEGIN FOR u IN 6..7 LOOP CALL ca_charge(u); CALL ca_close(u); END LOOP; END $$

DROP PROCEDURE ca_charge

CREATE FUNCTION ca_mail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.email := NEW.name || NEW.balance; RETURN NEW; END $$

CREATE TRIGGER ca_mail BEFORE UPDATE ON ca_users FOR EACH ROW EXECUTE FUNCTION ca_mail()

DO $$ BEGIN FOR i IN 1..2 LOOP UPDATE ca_users SET balance = balance - 1 WHERE user_id = 8; COMMIT; END LOOP; END $$

DROP TRIGGER ca_mail ON ca_users

SELECT *, (SELECT count(*) FROM ca_orders o WHERE o.user_id = u.user_id), (SELECT count(*) FROM ca_notes n WHERE n.user_id = u.user_id) FROM ca_users u

--- A cursor writes when its rows are fetched.

CREATE FUNCTION ca_order(u bigint, n bigint) RETURNS bigint LANGUAGE sql AS $$ INSERT INTO ca_orders VALUES (n, u, 'new') RETURNING id $$

BEGIN

DECLARE ca_lazy CURSOR FOR SELECT ca_order(1, g) FROM generate_series(201, 209) g

FETCH 2 ca_lazy

SELECT count(*) FROM ca_orders

MOVE 3 ca_lazy

COMMIT

SELECT id FROM ca_orders WHERE id IN (201, 202, 203, 204, 205, 206)

BEGIN

DECLARE ca_lazy CURSOR FOR SELECT ca_order(2, 201)

-- compare: error
FETCH ca_lazy

ROLLBACK

-- expect: refused
DECLARE ca_held CURSOR WITH HOLD FOR SELECT ca_order(1, 300)

--- Handlers catch what other shards find.

CREATE FUNCTION ca_claim(u bigint, e text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
 UPDATE ca_users SET email = e WHERE user_id = u; RETURN 'done';
EXCEPTION WHEN unique_violation THEN RETURN 'taken'; END $$

SELECT ca_claim(1, 'e2')

-- params: 1 | e3
SELECT ca_claim($1, $2)

SELECT ca_claim(user_id, 'own' || user_id) FROM ca_users WHERE user_id > 6

CREATE FUNCTION ca_note(u bigint, o bigint) RETURNS text LANGUAGE plpgsql AS $$ BEGIN
 INSERT INTO ca_notes VALUES (u, o); RETURN 'done';
EXCEPTION WHEN SQLSTATE '23503' THEN RETURN 'missing'; END $$

BEGIN

SELECT ca_note(1, 999)

SELECT ca_note(1, 105)

DO $$ BEGIN DELETE FROM ca_orders WHERE user_id = 2; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLSTATE; END $$

DO $$ BEGIN PERFORM ca_order(2, 201); EXCEPTION WHEN integrity_constraint_violation THEN RAISE NOTICE '%', SQLSTATE; END $$

COMMIT

-- expect: refused
SELECT ca_note(user_id, 999) FROM ca_users WHERE user_id = 1

-- expect: refused
SELECT ca_claim(user_id, 'same') FROM ca_users

SELECT * FROM ca_notes

--- A handler leaves the same schema and the same reference rows on all shards.

CREATE TABLE ca_kinds (id int PRIMARY KEY)

CREATE TABLE ca_items (user_id int, kind int REFERENCES ca_kinds, n text)

INSERT INTO ca_kinds VALUES (1), (2)

INSERT INTO ca_items SELECT g, CASE g WHEN 1 THEN 1 END, CASE g WHEN 2 THEN 'x' ELSE '1' END FROM generate_series(1, 8) g

DO $$ BEGIN ALTER TABLE ca_items ALTER n TYPE int USING n::int; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLSTATE; END $$

DO $$ BEGIN ALTER TABLE ca_items ADD CHECK (n <> 'x'); EXCEPTION WHEN check_violation THEN NULL; END $$

DO $$ BEGIN CREATE UNIQUE INDEX ON ca_items (n); EXCEPTION WHEN unique_violation THEN NULL; END $$

DO $$ BEGIN DELETE FROM ca_kinds; EXCEPTION WHEN foreign_key_violation THEN NULL; END $$

INSERT INTO ca_items SELECT g, 2, 'x' FROM generate_series(1, 8) g

SELECT * FROM ca_items

--- A variable chooses a shard only while its value is certain.

CREATE TABLE ca_labels (user_id text PRIMARY KEY)

INSERT INTO ca_labels VALUES ('ab'), ('cd')

CREATE TYPE ca_pair AS (user_id bigint, other bigint)

CREATE PROCEDURE ca_next(INOUT u bigint) LANGUAGE plpgsql AS $$ BEGIN u := u + 1; END $$

CREATE FUNCTION ca_name(u bigint) RETURNS text LANGUAGE sql AS $$ SELECT name FROM ca_users WHERE user_id = u $$

DO $$ DECLARE u bigint; v ALIAS FOR u; BEGIN SELECT user_id INTO u FROM ca_users WHERE user_id = 1; CALL ca_next(v); RAISE NOTICE '%', ca_name(u); END $$

DO $$ DECLARE p ca_pair; BEGIN SELECT sponsor, user_id INTO p FROM ca_users WHERE user_id = 1; RAISE NOTICE '%', ca_name(p.user_id); END $$

DO $$ DECLARE p ca_notes%ROWTYPE; BEGIN SELECT sponsor, user_id INTO p FROM ca_users WHERE user_id = 1; RAISE NOTICE '%', ca_name(p.user_id); END $$

CREATE FUNCTION ca_cut(t text) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE u varchar(2) := t; BEGIN RETURN (SELECT count(*) FROM ca_labels WHERE user_id = u); END $$

SELECT ca_cut('ab   ')

CREATE FUNCTION ca_shadow(u bigint) RETURNS text LANGUAGE plpgsql AS $$ DECLARE u bigint := 2; BEGIN RETURN ca_name(u); END $$

SELECT ca_shadow(1)

CREATE FUNCTION ca_alias(u bigint, v bigint) RETURNS text LANGUAGE plpgsql AS $$ DECLARE u ALIAS FOR $2; BEGIN RETURN ca_name(u); END $$

SELECT ca_alias(1, 2)

CREATE FUNCTION ca_while(u bigint) RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN WHILE ca_name(u) IS NOT NULL LOOP u := u + 1; END LOOP; RETURN u; END $$

SELECT ca_while(1)

CREATE FUNCTION ca_inner(u bigint) RETURNS text LANGUAGE plpgsql AS $$ DECLARE a bigint := u; BEGIN
 a := a + 1; DECLARE b bigint := a; BEGIN RETURN ca_name(b); END; END $$

SELECT ca_inner(1)

CREATE FUNCTION ca_numbered(OUT n text, u bigint, v bigint) LANGUAGE plpgsql AS $$ BEGIN n := ca_name($2); END $$

SELECT ca_numbered(2, 1)

CREATE FUNCTION ca_certain(u bigint) RETURNS text LANGUAGE plpgsql AS $$
DECLARE a CONSTANT integer NOT NULL := u; b ca_users.user_id%TYPE; c ca_users%ROWTYPE; d ca_users; e record; f u%TYPE;
BEGIN
 b := a;
 SELECT * INTO c FROM ca_users WHERE user_id = b;
 SELECT * INTO d FROM ca_users WHERE user_id = c.user_id;
 SELECT sponsor, user_id INTO e FROM ca_users WHERE user_id = d.user_id;
 f := e.user_id;
 RETURN ca_name(f);
END $$

SELECT ca_certain(user_id) FROM ca_users

--- A call may look like a field.

CREATE FUNCTION ca_total(k int) RETURNS bigint LANGUAGE sql STABLE AS $$ SELECT count(*) FROM ca_users $$

CREATE FUNCTION ca_sponsor(u ca_users) RETURNS text LANGUAGE sql STABLE AS $$ SELECT name FROM ca_users WHERE user_id = u.sponsor $$

CREATE FUNCTION ca_count(u ca_users) RETURNS bigint LANGUAGE sql STABLE AS $$ SELECT count(*) FROM ca_orders WHERE user_id = u.user_id $$

SELECT (2).ca_name

SELECT (1).ca_name

SELECT (user_id).ca_name FROM ca_users ORDER BY 1

SELECT u.ca_count FROM (SELECT * FROM ca_users) u

SELECT s.ca_total, (s).ca_total FROM (SELECT 1 AS ca_total) s

-- expect: refused
SELECT (1).ca_total

-- expect: refused
SELECT g.ca_total FROM generate_series(1, 2) g

-- expect: refused
SELECT (ARRAY[1])[1].ca_total

-- expect: refused
SELECT u.ca_sponsor FROM (SELECT * FROM ca_users) u

-- expect: refused
SELECT public.ca_users.ca_sponsor FROM ca_users

-- expect: refused
SELECT ('ca_orders_id_seq'::regclass).nextval

--- A conversion may call a function.

CREATE FUNCTION ca_exists(u bigint) RETURNS bool LANGUAGE sql STABLE AS $$ SELECT EXISTS (SELECT FROM ca_users WHERE user_id = u) $$

CREATE DOMAIN ca_user AS bigint CHECK (ca_exists(VALUE))

CREATE DOMAIN ca_member AS ca_user

-- expect: refused
SELECT 1::ca_user, 2::ca_user

-- expect: refused
SELECT sponsor::ca_member FROM ca_users WHERE user_id = 1

-- expect: refused
DO $$ DECLARE a ca_user := 1; b ca_user := 2; BEGIN END $$

-- expect: refused
CREATE CAST (ca_users AS text) WITH FUNCTION ca_sponsor(ca_users)

DROP DOMAIN ca_member, ca_user

DROP FUNCTION ca_exists

DROP ROUTINE ca_close, ca_mail, ca_order, ca_claim, ca_note, ca_next, ca_name, ca_cut, ca_shadow, ca_alias, ca_while, ca_inner, ca_numbered, ca_certain, ca_total,
 ca_sponsor, ca_count

DROP TABLE ca_users, ca_notes, ca_orders, ca_items, ca_kinds, ca_labels

DROP TYPE ca_pair
