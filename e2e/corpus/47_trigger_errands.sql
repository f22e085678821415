--- Triggers whose functions write reference tables, or rows of other shard keys.

DROP TABLE IF EXISTS te_post, te_like, te_diary, te_stat, te_note, te_kept, te_ref, te_node CASCADE

DROP FUNCTION IF EXISTS te_liked, te_logged, te_counted, te_keep, te_built, te_once, te_refs, te_up, te_read CASCADE

CREATE TABLE te_post (id serial PRIMARY KEY, user_id int NOT NULL, title text, likes int NOT NULL DEFAULT 0)

CREATE TABLE te_like (user_id int NOT NULL, post_id int NOT NULL, PRIMARY KEY (user_id, post_id))

CREATE TABLE te_diary (id bigserial PRIMARY KEY, what text, who int, data jsonb, at timestamptz DEFAULT now())

CREATE TABLE te_stat (name text PRIMARY KEY, n bigint NOT NULL DEFAULT 0)

CREATE TABLE te_kept (user_id int, id int, title text, likes int, at timestamptz, what text)

CREATE TABLE te_note (id int PRIMARY KEY, user_id int NOT NULL, post_id int REFERENCES te_post ON DELETE CASCADE, note text)

INSERT INTO te_stat VALUES ('likes')

-- A counter in rows of other users
CREATE FUNCTION te_liked() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE step int := 1;
BEGIN
	IF TG_OP = 'INSERT' THEN
		UPDATE te_post SET likes = likes + step WHERE id = NEW.post_id;
	ELSE
		UPDATE te_post SET likes = likes - step
		WHERE id = OLD.post_id;
	END IF;
	RETURN NULL;
END $$

CREATE TRIGGER liked AFTER INSERT OR DELETE ON te_like FOR EACH ROW EXECUTE FUNCTION te_liked()

-- A log in a reference table, whose ids come from a sequence
CREATE FUNCTION te_logged() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	INSERT INTO te_diary (what, who, data) VALUES (TG_TABLE_NAME || ' ' || TG_OP, coalesce(NEW.user_id, OLD.user_id), to_jsonb(coalesce(NEW, OLD)));
	RETURN NULL;
END $$

CREATE TRIGGER logged AFTER INSERT OR UPDATE OR DELETE ON te_post FOR EACH ROW EXECUTE FUNCTION te_logged()

CREATE FUNCTION te_counted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE te_stat SET n = n + 1 WHERE name = TG_ARGV[0]; RETURN NEW; END'

CREATE TRIGGER counted BEFORE INSERT ON te_like FOR EACH ROW EXECUTE FUNCTION te_counted('likes')

-- A history of the same user
CREATE FUNCTION te_keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO te_kept SELECT OLD.user_id, OLD.id, OLD.title, OLD.likes, now(), TG_OP; RETURN OLD; END $$

CREATE TRIGGER keep BEFORE DELETE ON te_post FOR EACH ROW EXECUTE FUNCTION te_keep()

INSERT INTO te_post (user_id, title) SELECT u, 'p' || u || '%' FROM generate_series(1, 8) u

-- params: 9 | it's "nine" \ (a, b)
INSERT INTO te_post (user_id, title) VALUES ($1, $2) RETURNING id, likes

INSERT INTO te_like SELECT u, p FROM generate_series(1, 5) u, generate_series(1, 3) p

INSERT INTO te_like VALUES (2, 9), (3, 9), (4, 8) RETURNING *

DELETE FROM te_like WHERE user_id = 2

SELECT id, likes FROM te_post ORDER BY id

SELECT * FROM te_stat

SELECT what, who, data, count(*) FROM te_diary GROUP BY 1, 2, 3 ORDER BY 1, 2, 3::text

SELECT count(*), count(DISTINCT id), min(id) FROM te_diary

BEGIN

SAVEPOINT a

INSERT INTO te_like VALUES (7, 7)

ROLLBACK TO a

INSERT INTO te_like VALUES (8, 7)

SELECT likes FROM te_post WHERE id = 7

COMMIT

INSERT INTO te_like VALUES (7, 7), (7, 7)

SELECT likes, n FROM te_post, te_stat WHERE id = 7

DELETE FROM te_post WHERE id = 4

SELECT user_id, id, title, what FROM te_kept

-- SQL that is put together at run time
CREATE FUNCTION te_built() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN EXECUTE format('INSERT INTO %I (what, data) VALUES ($1, $2)', TG_ARGV[0]) USING TG_TABLE_NAME || ':' || TG_OP, to_jsonb(NEW); RETURN NULL; END $$

CREATE TRIGGER built AFTER INSERT ON te_note FOR EACH ROW EXECUTE FUNCTION te_built('te_diary')

INSERT INTO te_note VALUES (1, 7, 1, 'it''s "so" \ (a), b'), (2, 8, 2, NULL)

SELECT what, data FROM te_diary WHERE what ~ ':' ORDER BY data->>'id'

-- Once for a statement, on however many shards it runs
CREATE FUNCTION te_once() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO te_diary (what) VALUES (TG_NAME || TG_LEVEL); RETURN NULL; END $$

CREATE TRIGGER once AFTER UPDATE ON te_note FOR EACH STATEMENT EXECUTE FUNCTION te_once()

UPDATE te_note SET note = 'x'

UPDATE te_note SET note = 'x' WHERE user_id = -5

SELECT what FROM te_diary WHERE what ~ 'once'

-- Triggers of a reference table
CREATE TABLE te_ref (id int PRIMARY KEY, v text)

CREATE FUNCTION te_refs() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	NEW.v := upper(NEW.v);
	INSERT INTO te_diary (what, data) VALUES ('ref', to_jsonb(NEW));
	UPDATE te_post SET likes = likes + 100 WHERE id = NEW.id;
	RETURN NEW;
END $$

CREATE TRIGGER refs BEFORE INSERT OR UPDATE ON te_ref FOR EACH ROW EXECUTE FUNCTION te_refs()

INSERT INTO te_ref VALUES (1, 'a'), (2, 'b')

UPDATE te_ref SET v = 'c' WHERE id = 2

SELECT r.id, v, likes FROM te_ref r JOIN te_post p ON p.id = r.id ORDER BY 1

SELECT data FROM te_diary WHERE what = 'ref' ORDER BY data::text

-- A foreign key fires the trigger of another table, which has not fired before
CREATE FUNCTION te_read() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE te_stat SET n = n + 1000; RETURN NULL; END $$

CREATE TRIGGER read AFTER DELETE ON te_note FOR EACH ROW EXECUTE FUNCTION te_read()

DELETE FROM te_post WHERE id = 1

SELECT n FROM te_stat

SELECT id FROM te_note ORDER BY id

-- Triggers that fire each other
CREATE TABLE te_node (id int PRIMARY KEY, user_id int, parent int, total int DEFAULT 1)

CREATE FUNCTION te_up() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE te_node SET total = total + (NEW.total - coalesce(OLD.total, 0)) WHERE id = NEW.parent; RETURN NULL; END $$

CREATE TRIGGER up AFTER INSERT OR UPDATE OF total ON te_node FOR EACH ROW EXECUTE FUNCTION te_up()

INSERT INTO te_node VALUES (1, 1, NULL), (2, 2, 1), (3, 3, 2)

INSERT INTO te_node VALUES (4, 4, 3)

SELECT id, total FROM te_node ORDER BY id

-- A row of another user is needed before the row is there
CREATE OR REPLACE FUNCTION te_read() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN SELECT title INTO NEW.note FROM te_post WHERE id = NEW.post_id; RETURN NEW; END $$

CREATE TRIGGER read2 BEFORE INSERT ON te_note FOR EACH ROW EXECUTE FUNCTION te_read()

-- expect: refused
INSERT INTO te_note VALUES (5, 5, 5)

DROP TRIGGER read2 ON te_note

-- Rows that are made and changed one after another; a record with a value; statement triggers of what errands write
CREATE TABLE te_purse (id int PRIMARY KEY, user_id int NOT NULL, n int DEFAULT 0)

CREATE TABLE te_pay (user_id int, purse int, sum int)

CREATE FUNCTION te_paid() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE r record := coalesce(NEW, OLD);
BEGIN
	INSERT INTO te_purse VALUES (r.purse, r.purse + 1) ON CONFLICT (id) DO NOTHING;
	UPDATE te_purse SET n = n + r.sum WHERE id = r.purse;
	INSERT INTO te_diary (what, data) VALUES ('paid', to_jsonb(r)), ('relation', to_jsonb(TG_RELID::regclass::text)), ('row', row_to_json(NEW.*));
	RETURN r;
END $$

CREATE TRIGGER paid AFTER INSERT ON te_pay FOR EACH ROW EXECUTE FUNCTION te_paid()

CREATE TRIGGER once AFTER UPDATE ON te_purse FOR EACH STATEMENT EXECUTE FUNCTION te_once()

DELETE FROM te_diary

INSERT INTO te_pay VALUES (1, 1, 10), (2, 1, 20), (3, 2, 5)

SELECT * FROM te_purse ORDER BY id

SELECT what, data, count(*) FROM te_diary GROUP BY 1, 2 ORDER BY 1, 2::text

-- The rows of a statement
CREATE FUNCTION te_rows() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
	IF EXISTS (SELECT FROM gone WHERE sum > 100) THEN RAISE EXCEPTION 'too much' USING ERRCODE = 'P0007'; END IF;
	INSERT INTO te_kept (user_id, id, what) SELECT user_id, purse, 'gone' FROM gone;
	RETURN NULL;
END $$

CREATE TRIGGER "rows" AFTER DELETE ON te_pay REFERENCING OLD TABLE AS gone FOR EACH STATEMENT EXECUTE FUNCTION te_rows()

DELETE FROM te_pay WHERE sum < 100

SELECT user_id, id FROM te_kept WHERE what = 'gone' ORDER BY 1

DROP TABLE te_purse, te_pay

DROP FUNCTION te_paid, te_rows

-- What has just been replaced counts
CREATE OR REPLACE FUNCTION te_counted() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE te_stat SET n = 0; RETURN NEW; END'

INSERT INTO te_like VALUES (20, 3)

SELECT n FROM te_stat

SELECT prosrc FROM pg_proc WHERE proname IN ('te_counted', 'te_liked') ORDER BY proname

SELECT pg_get_functiondef(oid) FROM pg_proc WHERE proname IN ('te_counted', 'te_built') ORDER BY proname

SELECT routine_definition FROM information_schema.routines WHERE routine_name = 'te_up'

-- In the transaction that makes them
BEGIN

CREATE TABLE te_one (id serial PRIMARY KEY, user_id int)

CREATE FUNCTION te_o() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE te_stat SET n = n + 1; RETURN NEW; END'

CREATE TRIGGER o BEFORE INSERT ON te_one FOR EACH ROW EXECUTE FUNCTION te_o()

INSERT INTO te_one (user_id) VALUES (1), (2), (3)

SELECT n FROM te_stat

COMMIT

INSERT INTO te_one (user_id) SELECT g FROM generate_series(1, 5) g

SELECT n FROM te_stat

-- An alias in a deferred statement
CREATE OR REPLACE FUNCTION te_o() RETURNS trigger LANGUAGE plpgsql AS 'DECLARE r ALIAS FOR NEW; BEGIN UPDATE te_stat SET n = n + r.user_id; RETURN NEW; END'

INSERT INTO te_one (user_id) VALUES (1), (2), (3)

SELECT n FROM te_stat

DROP TABLE te_post, te_like, te_diary, te_stat, te_note, te_kept, te_ref, te_node, te_one

DROP FUNCTION te_liked, te_logged, te_counted, te_keep, te_built, te_once, te_refs, te_up, te_read, te_o
