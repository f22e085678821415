--- A policy is refused when its function is replaced by one that reads rows of other users.

CREATE TABLE hr_members (user_id int PRIMARY KEY)

INSERT INTO hr_members SELECT generate_series(1, 8)

CREATE TABLE hr_docs (user_id int, reader int)

INSERT INTO hr_docs SELECT g, 9 - g FROM generate_series(1, 8) g

CREATE FUNCTION hr_sees(int) RETURNS bool LANGUAGE sql STABLE AS $$ SELECT true $$

CREATE FUNCTION hr_member(bigint) RETURNS bool LANGUAGE sql STABLE AS $$ SELECT EXISTS (SELECT FROM hr_members WHERE user_id = $1) $$

ALTER TABLE hr_docs ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY

CREATE POLICY sees ON hr_docs USING (hr_sees(reader) AND hr_member(user_id))

SELECT count(*) FROM hr_docs

CREATE OR REPLACE FUNCTION hr_sees(int) RETURNS bool LANGUAGE sql STABLE AS $$ SELECT EXISTS (SELECT FROM hr_members WHERE user_id = $1) $$

-- expect: refused
SELECT count(*) FROM hr_docs

-- expect: refused
SELECT * FROM hr_docs WHERE user_id = 1

-- expect: refused
DELETE FROM hr_docs WHERE user_id = 1

-- expect: refused
COPY hr_docs TO STDOUT

ALTER POLICY sees ON hr_docs USING (hr_sees(user_id))

SELECT count(*) FROM hr_docs

CREATE TABLE hr_names (user_id varchar(20))

INSERT INTO hr_names VALUES ('a'), ('b'), ('c'), ('d')

CREATE TABLE hr_notes (user_id varchar(20))

INSERT INTO hr_notes VALUES ('a'), ('b'), ('c'), ('e')

CREATE FUNCTION hr_named(text) RETURNS bool LANGUAGE sql STABLE AS $$ SELECT EXISTS (SELECT FROM hr_names WHERE user_id = $1) $$

ALTER TABLE hr_notes ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY

CREATE POLICY named ON hr_notes USING (hr_named(user_id) AND EXISTS (SELECT FROM hr_names n WHERE n.user_id = hr_notes.user_id))

SELECT count(*) FROM hr_notes

--- The CHECK of a domain counts as one of the table.

CREATE DOMAIN hr_stranger AS int CHECK (NOT hr_sees(VALUE))

CREATE DOMAIN hr_guest AS hr_stranger

CREATE TABLE hr_invited (user_id int, who hr_guest)

-- expect: refused
INSERT INTO hr_invited VALUES (1, 31)

CREATE TABLE hr_lists (user_id int, who hr_stranger[])

-- expect: refused
INSERT INTO hr_lists VALUES (1, '{31}')

ALTER DOMAIN hr_stranger DROP CONSTRAINT hr_stranger_check

INSERT INTO hr_invited VALUES (1, 30)

ALTER DOMAIN hr_stranger ADD CHECK (NOT hr_sees(VALUE)) NOT VALID

-- expect: refused
INSERT INTO hr_invited VALUES (1, 31)

CREATE DOMAIN hr_known AS int CHECK (hr_sees(VALUE))

CREATE TABLE hr_own (user_id hr_known)

INSERT INTO hr_own VALUES (1), (2), (3)

INSERT INTO hr_own VALUES (30)

--- An aggregate over a transition table needs all rows of the statement, unless it is for each shard key.

CREATE TABLE hr_events (user_id int, kind int)

CREATE FUNCTION hr_limit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF (SELECT count(*) FROM nw WHERE user_id > 0) > 50 THEN RAISE 'too many'; END IF; RETURN NULL; END $$

CREATE TRIGGER few AFTER INSERT ON hr_events REFERENCING NEW TABLE AS nw FOR EACH STATEMENT EXECUTE FUNCTION hr_limit()

-- expect: refused
INSERT INTO hr_events SELECT generate_series(1, 8)

INSERT INTO hr_events VALUES (1, 1), (1, 2)

CREATE OR REPLACE FUNCTION hr_limit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF (WITH a AS (SELECT * FROM nw), b AS (SELECT * FROM a) SELECT count(*) FROM b) > 50 THEN RAISE 'too many'; END IF; RETURN NULL; END $$

-- expect: refused
INSERT INTO hr_events SELECT generate_series(1, 8)

CREATE OR REPLACE FUNCTION hr_limit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF EXISTS (SELECT FROM nw GROUP BY kind HAVING count(*) > 50) THEN RAISE 'too many'; END IF; RETURN NULL; END $$

-- expect: refused
INSERT INTO hr_events SELECT generate_series(1, 8)

CREATE OR REPLACE FUNCTION hr_limit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF EXISTS (SELECT user_id FROM nw GROUP BY 1 HAVING count(*) > 1) THEN RAISE 'too many'; END IF; IF EXISTS (SELECT FROM nw WHERE (SELECT count(*) FROM nw b WHERE b.user_id = nw.user_id) > 1) THEN RAISE 'too many'; END IF; RETURN NULL; END $$

INSERT INTO hr_events SELECT generate_series(1, 8)

INSERT INTO hr_events VALUES (1), (2), (3), (3)

--- An UPDATE is not refused for a trigger that it cannot fire.

CREATE TABLE hr_orgs (id int PRIMARY KEY, deleted bool, name varchar(9), gone date, x int, changes int)

INSERT INTO hr_orgs VALUES (1, false, 'a', NULL, 0, 0)

CREATE FUNCTION hr_protect() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF (SELECT count(*) FROM hr_events WHERE kind = OLD.id) > 50 THEN RAISE 'used'; END IF; RETURN NEW; END $$

CREATE TRIGGER p1 BEFORE UPDATE ON hr_orgs FOR EACH ROW WHEN (NEW.deleted AND NOT OLD.deleted) EXECUTE FUNCTION hr_protect()

CREATE TRIGGER p2 AFTER UPDATE ON hr_orgs FOR EACH ROW WHEN (NEW.deleted = true AND OLD.deleted = false OR NEW.name IS DISTINCT FROM OLD.name OR NEW.gone IS NOT NULL AND OLD.gone IS NULL) EXECUTE FUNCTION hr_protect()

CREATE TRIGGER p3 AFTER UPDATE OF id ON hr_orgs FOR EACH ROW EXECUTE FUNCTION hr_protect()

UPDATE hr_orgs SET x = 1

-- expect: refused
UPDATE hr_orgs SET deleted = true

-- expect: refused
UPDATE hr_orgs SET (x, name) = (2, 'b')

INSERT INTO hr_orgs (id) VALUES (1) ON CONFLICT (id) DO UPDATE SET x = 5

CREATE FUNCTION hr_touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changes := OLD.changes + 1; RETURN NEW; END $$

CREATE TRIGGER a BEFORE UPDATE ON hr_orgs FOR EACH ROW EXECUTE FUNCTION hr_touch()

UPDATE hr_orgs SET x = 2

CREATE OR REPLACE FUNCTION hr_touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.deleted := true; RETURN NEW; END $$

-- expect: refused
UPDATE hr_orgs SET x = 3

CREATE OR REPLACE FUNCTION hr_touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW := jsonb_populate_record(NEW, TG_ARGV[0]::jsonb); RETURN NEW; END $$

-- expect: refused
UPDATE hr_orgs SET x = 3

SELECT * FROM hr_orgs

DROP TABLE hr_members, hr_docs, hr_names, hr_notes, hr_invited, hr_lists, hr_own, hr_events, hr_orgs

DROP DOMAIN hr_guest, hr_stranger, hr_known

DROP FUNCTION hr_sees, hr_member, hr_named, hr_limit, hr_protect, hr_touch
