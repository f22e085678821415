--- Triggers that set columns of the new row, on reference tables and on sharded ones.

DROP TABLE IF EXISTS tg_ref, tg_key, tg_diary CASCADE

DROP FUNCTION IF EXISTS tg_touch, tg_keep, tg_note

CREATE TABLE tg_ref (id serial PRIMARY KEY, name text, n int DEFAULT 0, at timestamptz NOT NULL DEFAULT now())

CREATE TABLE tg_key (user_id int PRIMARY KEY, name text, at timestamptz)

CREATE TABLE tg_diary (id int, what text)

CREATE FUNCTION tg_touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF TG_OP = 'UPDATE' THEN NEW.n := coalesce(OLD.n, 0) + 1; END IF; NEW.at = clock_timestamp(); NEW.name := upper(NEW.name); RETURN NEW; END $$

CREATE FUNCTION tg_keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.name = 'no' THEN RETURN NULL; END IF; NEW.at := now(); RETURN NEW; END $$

CREATE FUNCTION tg_note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO tg_diary VALUES (NEW.id, TG_OP); RETURN NEW; END $$

CREATE TRIGGER touch BEFORE INSERT OR UPDATE ON tg_ref FOR EACH ROW EXECUTE FUNCTION tg_touch()

CREATE TRIGGER "when" BEFORE UPDATE OF name ON tg_ref FOR EACH ROW WHEN (OLD.name IS DISTINCT FROM NEW.name) EXECUTE PROCEDURE tg_touch()

INSERT INTO tg_ref (name) VALUES ('a'), ('b') RETURNING id, name

INSERT INTO tg_ref (name) SELECT 'c' RETURNING id, name, n

UPDATE tg_ref SET name = 'x' WHERE id = 1 RETURNING name, n

UPDATE tg_ref SET n = 7 WHERE id = 2

-- params: 3 | y
INSERT INTO tg_ref (id, name) VALUES ($1, $2) ON CONFLICT (id) DO UPDATE SET name = excluded.name RETURNING id, name, n

DELETE FROM tg_ref WHERE id = 2 RETURNING name

SELECT id, name, n FROM tg_ref ORDER BY id

CREATE TRIGGER touch BEFORE UPDATE ON tg_key FOR EACH ROW EXECUTE FUNCTION tg_keep()

INSERT INTO tg_key VALUES (1, 'a'), (2, 'b'), (3, 'no') RETURNING user_id, name

UPDATE tg_key SET name = name || '!' RETURNING user_id, name, at IS NULL

CREATE TRIGGER keep BEFORE INSERT ON tg_key FOR EACH ROW EXECUTE FUNCTION tg_keep()

INSERT INTO tg_key VALUES (4, 'no'), (5, 'yes')

-- expect: refused
INSERT INTO tg_key VALUES (14, 'no'), (15, 'yes') RETURNING user_id

SELECT user_id, name FROM tg_key ORDER BY user_id

CREATE TRIGGER note AFTER INSERT ON tg_ref FOR EACH ROW EXECUTE FUNCTION tg_note()

INSERT INTO tg_ref (id, name) VALUES (100, 'logged')

SELECT * FROM tg_diary

UPDATE tg_ref SET name = 'z' WHERE id = 1 RETURNING name, n

CREATE TABLE tg_top (id int PRIMARY KEY, name text)

CREATE TABLE tg_mid (id int PRIMARY KEY, top int REFERENCES tg_top ON UPDATE CASCADE ON DELETE CASCADE, name text, at timestamptz)

CREATE TABLE tg_low (id int PRIMARY KEY, mid int REFERENCES tg_mid ON DELETE SET NULL, name text, at timestamptz, n int)

INSERT INTO tg_top VALUES (1, 'a'), (2, 'b')

INSERT INTO tg_mid VALUES (1, 1), (2, 2)

INSERT INTO tg_low VALUES (1, 1), (2, 2)

DELETE FROM tg_top WHERE id = 2

CREATE TRIGGER touch BEFORE UPDATE ON tg_low FOR EACH ROW EXECUTE FUNCTION tg_touch()

-- expect: refused
DELETE FROM tg_top WHERE id = 1

-- expect: refused
DELETE FROM tg_mid WHERE id = 1

UPDATE tg_top SET id = 3, name = 'c' WHERE id = 1

UPDATE tg_low SET mid = NULL WHERE id = 1 RETURNING n

CREATE TRIGGER touch BEFORE UPDATE ON tg_mid FOR EACH ROW EXECUTE FUNCTION tg_keep()

-- expect: refused
UPDATE tg_top SET id = 4 WHERE id = 3

UPDATE tg_top SET name = 'd' WHERE id = 3

SELECT l.id, mid, name FROM tg_low l ORDER BY id

--- The search path of a trigger's function also holds in the functions that it calls.

CREATE SCHEMA tg_own

CREATE TABLE tg_own.notes (user_id bigint, note text)

CREATE TABLE tg_noted (user_id bigint, name text)

CREATE FUNCTION tg_own.add_note(u bigint) RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO notes VALUES (u, 'added'); END $$

CREATE FUNCTION tg_own.noted() RETURNS trigger LANGUAGE plpgsql SET search_path = tg_own AS $$ BEGIN PERFORM add_note(NEW.user_id); RETURN NULL; END $$

CREATE TRIGGER noted AFTER INSERT ON tg_noted FOR EACH ROW EXECUTE FUNCTION tg_own.noted()

INSERT INTO tg_noted VALUES (1, 'a')

INSERT INTO tg_noted VALUES (2, 'b'), (3, 'c')

SELECT * FROM tg_own.notes ORDER BY user_id

DROP TABLE tg_noted

DROP SCHEMA tg_own CASCADE

DROP TABLE tg_ref, tg_key, tg_diary, tg_top, tg_mid, tg_low

DROP FUNCTION tg_touch, tg_keep, tg_note
