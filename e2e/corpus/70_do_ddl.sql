--- DO blocks with DDL, which the proxy runs statement by statement.

DO $$ BEGIN CREATE TYPE do70_mood AS ENUM ('a'); END $$

DO $$ BEGIN
 CREATE TABLE do70_jobs (user_id int PRIMARY KEY, mood do70_mood DEFAULT 'a');
 INSERT INTO do70_jobs SELECT generate_series(1, 8);
 ALTER TABLE do70_jobs ADD x int;
 ALTER TABLE do70_jobs ADD y int;
 UPDATE do70_jobs SET x = user_id * 2;
END $$

DO $$ BEGIN IF to_regclass('do70_jobs') IS NOT NULL THEN ALTER TABLE do70_jobs ADD z int; END IF; END $$

DO $$ BEGIN EXECUTE 'ALTER TABLE do70_jobs ADD w text DEFAULT ''a\b'''; END $$

SELECT * FROM do70_jobs ORDER BY user_id

DO $$ BEGIN
 IF NULL THEN DROP TABLE do70_jobs;
 ELSIF count(*) <> 8 FROM do70_jobs THEN DROP TABLE do70_jobs;
 ELSIF EXISTS (SELECT FROM do70_jobs WHERE x = 14) THEN
  RAISE NOTICE 'it''s % of 100%%', 7 + 7 USING HINT = 'a\b';
  PERFORM 1;
  ALTER TABLE do70_jobs DROP w;
  RETURN;
 ELSE DROP TABLE do70_jobs;
 END IF;
 DROP TABLE do70_jobs;
END $$

SELECT * FROM do70_jobs ORDER BY user_id

--- An error undoes the whole block.

DO $$ BEGIN ALTER TABLE do70_jobs DROP y; DELETE FROM do70_jobs; INSERT INTO do70_jobs VALUES (3), (3); END $$

DO $$ BEGIN ALTER TABLE do70_jobs DROP y; RAISE EXCEPTION 'stop'; END $$

DO $$ BEGIN ALTER TABLE do70_jobs DROP y; RAISE division_by_zero; END $$

DO $$ BEGIN ALTER TABLE do70_jobs DROP y; RAISE SQLSTATE '22023' USING MESSAGE = 'm'; END $$

DO $$ BEGIN ALTER TABLE do70_jobs DROP y; ALTER TABLE do70_jobs ADD x int; END $$

DO $$ BEGIN ALTER TABLE do70_jobs DROP y; IF nosuch THEN NULL; END IF; END $$

SELECT * FROM do70_jobs ORDER BY user_id

BEGIN

DO $$ BEGIN ALTER TABLE do70_jobs DROP y; DELETE FROM do70_jobs WHERE x > 4; END $$

SAVEPOINT s

DO $$ BEGIN ALTER TABLE do70_jobs DROP z; RAISE 'stop'; END $$

ROLLBACK TO s

SELECT * FROM do70_jobs ORDER BY user_id

ROLLBACK

SELECT * FROM do70_jobs ORDER BY user_id

--- A table is built anew.

CREATE TABLE do70_versions (version bigint PRIMARY KEY)

INSERT INTO do70_versions VALUES (1), (2), (3), (4)

DO $$ BEGIN
 IF (SELECT to_regclass('do70_versions') IS NOT NULL) THEN
  SET LOCAL lock_timeout = '50s';
  ALTER TABLE do70_versions RENAME TO do70_old;
  CREATE TABLE do70_versions (line text, version bigint, PRIMARY KEY (line, version));
  INSERT INTO do70_versions SELECT 'main', version FROM do70_old;
  DROP TABLE do70_old;
 END IF;
END $$ LANGUAGE 'plpgsql'

SELECT *, current_setting('lock_timeout') FROM do70_versions ORDER BY version

--- Handlers and variables.

DO $$ BEGIN
 CREATE TYPE do70_mood AS ENUM ('b');
EXCEPTION WHEN OTHERS THEN
 IF EXISTS (SELECT 1 FROM pg_type WHERE typname = 'do70_mood') THEN RAISE NOTICE 'there: %', SQLERRM; ELSE RAISE; END IF;
END $$

DO $$ DECLARE n int; BEGIN
 SELECT count(*) INTO n FROM pg_attribute WHERE attrelid = to_regclass('do70_jobs') AND attname = 'v';
 IF n = 0 THEN CREATE DOMAIN do70_int AS int; ALTER TABLE do70_jobs ADD v do70_int; END IF;
END $$

SELECT * FROM do70_jobs ORDER BY user_id

DO $$ BEGIN ALTER TABLE do70_jobs ADD a int; ALTER TABLE do70_jobs ADD x int; EXCEPTION WHEN duplicate_column THEN NULL; END $$

DO $$ DECLARE b bool := random() > 2; BEGIN IF b THEN ALTER TABLE do70_jobs ADD a int; END IF; END $$

DO $$ BEGIN DELETE FROM do70_jobs WHERE false; IF FOUND THEN ALTER TABLE do70_jobs ADD a int; END IF; END $$

--- EXPLAIN ANALYZE does not run another query than the real one.

-- compare: shape
EXPLAIN ANALYZE SELECT * FROM do70_jobs a JOIN do70_jobs b ON a.x = b.user_id

-- compare: shape
EXPLAIN ANALYZE SELECT * FROM do70_jobs a, do70_jobs b WHERE a.user_id IN (1, 2, 3, 4) AND b.user_id IN (5, 6, 7, 8)

-- compare: shape
EXPLAIN SELECT * FROM do70_jobs a JOIN do70_jobs b ON a.x = b.user_id

-- compare: shape
EXPLAIN ANALYZE SELECT count(*) FROM do70_jobs

DROP TABLE do70_jobs, do70_versions

DROP TYPE do70_mood, do70_int
