--- Writes whose rare forms need care. TestWriteMatrix has the common forms in all contexts.

DROP TABLE IF EXISTS wc_carts, wc_baskets, wc_people, wc_cities, wc_countries, wc_audit, wc_staff, wc_lines, wc_orders, wc_plans, wc_late, wc_badges CASCADE

DROP FUNCTION IF EXISTS wc_audited, wc_timed, wc_tell, wc_counted

DROP DOMAIN IF EXISTS wc_owner

--- The shard key is set to its default

CREATE TABLE wc_carts (user_id int DEFAULT 3 + 4, items int DEFAULT 0)

INSERT INTO wc_carts VALUES (1, 3), (2, 4), (6, 5), (7, 6)

UPDATE wc_carts SET user_id = DEFAULT WHERE items = 3 RETURNING *

UPDATE wc_carts SET (user_id, items) = (DEFAULT, 9) WHERE user_id = 2 RETURNING *

UPDATE wc_carts SET user_id = DEFAULT, items = DEFAULT RETURNING *

SELECT * FROM wc_carts WHERE user_id = 7

ALTER TABLE wc_carts ALTER user_id DROP DEFAULT

UPDATE wc_carts SET user_id = DEFAULT

SELECT * FROM wc_carts WHERE user_id IS NULL

ALTER TABLE wc_carts ALTER user_id SET DEFAULT (random() * 100)::int

-- expect: refused
UPDATE wc_carts SET user_id = DEFAULT

CREATE DOMAIN wc_owner AS int DEFAULT 6

CREATE TABLE wc_baskets (user_id wc_owner)

INSERT INTO wc_baskets VALUES (1), (2), (7)

UPDATE wc_baskets SET user_id = DEFAULT

SELECT * FROM wc_baskets WHERE user_id = 6

--- ALTER CONSTRAINT between reference tables

CREATE TABLE wc_countries (id int PRIMARY KEY)

CREATE TABLE wc_cities (country_id int CONSTRAINT wc_country REFERENCES wc_countries)

ALTER TABLE wc_cities ALTER CONSTRAINT wc_country DEFERRABLE INITIALLY DEFERRED

BEGIN; INSERT INTO wc_cities VALUES (1); INSERT INTO wc_countries VALUES (1); COMMIT

ALTER TABLE wc_cities ALTER CONSTRAINT wc_country NOT DEFERRABLE

ALTER TABLE wc_cities ALTER CONSTRAINT wc_missing DEFERRABLE

--- The name of a function that returns scalars is its value

CREATE TABLE wc_people (user_id text PRIMARY KEY, label text, doc jsonb)

INSERT INTO wc_people VALUES ('ann')

-- from: 15
MERGE INTO wc_people USING unnest('{ann,bob,eve}'::text[]) AS given(login) ON user_id = login
WHEN MATCHED THEN UPDATE SET label = given, doc = to_jsonb(given.*) WHEN NOT MATCHED THEN INSERT VALUES (login, given, to_jsonb(given))

SELECT * FROM wc_people

-- from: 15
MERGE INTO wc_people USING unnest('{ann,bob}'::text[]) WITH ORDINALITY AS given(login, n) ON user_id = login
WHEN MATCHED THEN UPDATE SET label = given, doc = to_jsonb(given) WHEN NOT MATCHED THEN INSERT VALUES (login)

-- from: 15
MERGE INTO wc_people USING unnest('{eve,joe}'::text[]) AS label(login) ON user_id = login WHEN MATCHED THEN UPDATE SET doc = to_jsonb(label || '!') WHEN NOT MATCHED THEN INSERT VALUES (login)

SELECT * FROM wc_people

-- from: 15
-- expect: refused
MERGE INTO wc_people USING unnest('{ann,bob,eve}'::text[]) AS given(login) ON user_id = login WHEN MATCHED THEN UPDATE SET label = (SELECT given) WHEN NOT MATCHED THEN INSERT VALUES (login)

--- Triggers FOR EACH STATEMENT count once

CREATE TABLE wc_audit (what text)

CREATE FUNCTION wc_audited() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO wc_audit VALUES (TG_TABLE_NAME || ' ' || TG_WHEN || ' ' || TG_OP); RETURN NULL; END $$

CREATE TRIGGER audited AFTER UPDATE ON wc_carts FOR EACH STATEMENT EXECUTE FUNCTION wc_audited()

UPDATE wc_carts SET user_id = user_id + 2 WHERE items > 100

CREATE TABLE wc_staff (user_id int PRIMARY KEY, boss int REFERENCES wc_staff ON DELETE CASCADE)

INSERT INTO wc_staff VALUES (1, NULL), (2, 1), (3, 2), (4, 3), (5, 4), (6, 5)

CREATE TRIGGER audited AFTER DELETE OR INSERT ON wc_staff FOR EACH STATEMENT EXECUTE FUNCTION wc_audited()

DELETE FROM wc_staff WHERE user_id = 1

INSERT INTO wc_staff VALUES (1), (2), (12), (3), (1), (2), (6) ON CONFLICT DO NOTHING RETURNING user_id

CREATE TABLE wc_orders (user_id int PRIMARY KEY)

CREATE TABLE wc_lines (user_id int REFERENCES wc_orders ON DELETE CASCADE)

INSERT INTO wc_orders VALUES (1), (2)

CREATE TRIGGER audited AFTER DELETE ON wc_orders FOR EACH STATEMENT EXECUTE FUNCTION wc_audited()

CREATE TRIGGER audited AFTER DELETE ON wc_lines FOR EACH STATEMENT EXECUTE FUNCTION wc_audited()

DELETE FROM wc_orders WHERE user_id + 0 = 1

DELETE FROM wc_orders WHERE user_id + 0 = 2

--- also if each shard has other values
CREATE FUNCTION wc_timed() RETURNS trigger LANGUAGE plpgsql AS
$$ DECLARE at timestamptz := clock_timestamp(); BEGIN INSERT INTO wc_audit VALUES (left(at::text, 2)); RETURN NULL; END $$

CREATE TRIGGER timed AFTER UPDATE ON wc_staff FOR EACH STATEMENT EXECUTE FUNCTION wc_timed()

UPDATE wc_staff SET boss = NULL

SELECT what, count(*) FROM wc_audit GROUP BY 1

--- A query in a trigger reads all shards

CREATE FUNCTION wc_counted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM 1 / ((SELECT count(*) FROM wc_staff) / 5); RETURN NULL; END $$

CREATE TRIGGER counted AFTER INSERT ON wc_lines FOR EACH ROW EXECUTE FUNCTION wc_counted()

INSERT INTO wc_orders VALUES (1)

INSERT INTO wc_lines VALUES (1)

--- Notices of triggers come as often as in PostgreSQL

CREATE FUNCTION wc_tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE NOTICE '%', TG_NAME; RETURN NULL; END $$

CREATE TABLE wc_plans (id int)

CREATE TRIGGER of_reference AFTER INSERT ON wc_plans FOR EACH ROW EXECUTE FUNCTION wc_tell()

INSERT INTO wc_plans VALUES (1), (2)

CREATE TABLE wc_badges (user_id int PRIMARY KEY, n int)

CREATE TRIGGER of_statement AFTER INSERT OR UPDATE OR DELETE ON wc_badges FOR EACH STATEMENT EXECUTE FUNCTION wc_tell()

INSERT INTO wc_badges SELECT generate_series(1, 20)

INSERT INTO wc_badges VALUES (21), (22), (23), (24), (25) RETURNING user_id

INSERT INTO wc_badges VALUES (1), (2), (26), (1), (27) ON CONFLICT DO NOTHING RETURNING user_id

UPDATE wc_badges SET n = 1

WITH gone AS (DELETE FROM wc_badges WHERE user_id > 10 RETURNING 1) SELECT count(*) FROM gone

COPY wc_badges (user_id) FROM STDIN
-- data:
31
32
33
34
35

CREATE TABLE wc_late (user_id int)

CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON wc_late INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wc_tell()

BEGIN

INSERT INTO wc_late VALUES (1), (2), (6), (7)

COMMIT

BEGIN

INSERT INTO wc_late VALUES (1), (2), (6), (7)

SET CONSTRAINTS ALL IMMEDIATE

COMMIT

DROP TABLE wc_carts, wc_baskets, wc_people, wc_cities, wc_countries, wc_audit, wc_staff, wc_lines, wc_orders, wc_plans, wc_late, wc_badges

DROP FUNCTION wc_audited, wc_timed, wc_tell, wc_counted

DROP DOMAIN wc_owner
