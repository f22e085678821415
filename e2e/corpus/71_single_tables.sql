--- Single tables: the first shard has all of their rows. Tables of well-known job queues get that place by their names.

DROP SCHEMA IF EXISTS pgboss CASCADE

DROP TABLE IF EXISTS oban_jobs, oban_peers, oban_renamed, one_users, one_kinds, one_log CASCADE

DROP FUNCTION IF EXISTS one_add, one_enqueue, one_touch, one_done

CREATE TABLE one_users (user_id int PRIMARY KEY, name text, jobs int DEFAULT 0)

CREATE TABLE one_kinds (id int PRIMARY KEY, label text)

CREATE TABLE one_log (user_id int, what text)

INSERT INTO one_users SELECT g, 'u' || g FROM generate_series(1, 12) g

INSERT INTO one_kinds VALUES (1, 'mail'), (2, 'report'), (3, 'other')

CREATE TABLE oban_jobs (
  id bigserial PRIMARY KEY, kind int REFERENCES one_kinds ON DELETE CASCADE, owner int REFERENCES one_users ON DELETE CASCADE,
  state text NOT NULL DEFAULT 'new', key text UNIQUE, at timestamptz NOT NULL DEFAULT now(), token uuid DEFAULT gen_random_uuid())

--- By themselves

INSERT INTO oban_jobs (kind, key) VALUES (1, 'a'), (2, 'b') RETURNING id, state

SELECT currval('oban_jobs_id_seq'), lastval()

-- params: 1 | c
INSERT INTO oban_jobs (kind, key) VALUES ($1, $2) RETURNING id

INSERT INTO oban_jobs (kind) SELECT id FROM one_kinds ORDER BY id RETURNING id, kind

INSERT INTO oban_jobs (key) VALUES ('a')

INSERT INTO oban_jobs (key) VALUES ('a') ON CONFLICT (key) DO UPDATE SET state = 'again', at = clock_timestamp() RETURNING id, state

WITH next AS (SELECT id FROM oban_jobs WHERE state = 'new' AND at <= now() ORDER BY id LIMIT 2 FOR UPDATE SKIP LOCKED)
UPDATE oban_jobs j SET state = 'running', at = now() FROM next WHERE j.id = next.id AND pg_try_advisory_xact_lock(j.id) RETURNING j.id

SELECT j.id, k.label, j.state, rank() OVER (PARTITION BY k.id ORDER BY j.id) FROM oban_jobs j JOIN one_kinds k ON k.id = j.kind ORDER BY 1

SELECT count(*) FROM oban_jobs

ALTER TABLE oban_jobs ADD COLUMN n serial, ADD COLUMN since timestamptz DEFAULT clock_timestamp()

SELECT count(DISTINCT n), max(n), count(since) FROM oban_jobs

ALTER TABLE oban_jobs RENAME TO oban_renamed

SELECT count(*) FROM oban_renamed

ALTER TABLE oban_renamed RENAME TO oban_jobs

COPY (SELECT id, state FROM oban_jobs ORDER BY id) TO STDOUT

-- compare: shape
EXPLAIN SELECT * FROM oban_jobs

CREATE TEMP TABLE one_copy AS SELECT id, key FROM oban_jobs

INSERT INTO oban_jobs (id, key) SELECT id + 500, 'copy of ' || key FROM one_copy

DELETE FROM oban_jobs WHERE id > 500 RETURNING id, key

DROP TABLE one_copy

COPY oban_jobs (key) FROM STDIN
-- data:
copied

--- With sharded and reference tables

BEGIN

INSERT INTO one_users VALUES (20, 'gone')

INSERT INTO oban_jobs (owner, key) VALUES (20, 'gone')

ROLLBACK

INSERT INTO oban_jobs (id, owner) VALUES (1000, 20)

INSERT INTO oban_jobs (owner, key) SELECT user_id, name FROM one_users WHERE user_id <= 6 ORDER BY user_id RETURNING id, owner

INSERT INTO oban_jobs (owner, key) SELECT user_id, 'only' FROM one_users WHERE user_id = 7 RETURNING id

WITH u AS (INSERT INTO one_users VALUES (21, 'new') RETURNING user_id) INSERT INTO oban_jobs (owner) SELECT user_id FROM u RETURNING owner

SELECT j.id, u.name FROM oban_jobs j JOIN one_users u ON u.user_id = j.owner ORDER BY 1

SELECT name FROM one_users u WHERE NOT EXISTS (SELECT FROM oban_jobs WHERE owner = u.user_id) ORDER BY 1

-- params: 5
SELECT name, (SELECT count(*) FROM oban_jobs WHERE owner = user_id) FROM one_users WHERE user_id = $1

SELECT owner FROM oban_jobs WHERE owner < 3 UNION ALL SELECT user_id FROM one_users WHERE user_id > 11 ORDER BY 1

UPDATE one_users SET jobs = 1 WHERE user_id IN (SELECT owner FROM oban_jobs)

UPDATE one_users u SET jobs = j.id FROM oban_jobs j WHERE j.owner = u.user_id AND u.user_id = 3 RETURNING jobs

UPDATE oban_jobs j SET state = u.name FROM one_users u WHERE u.user_id = j.owner AND u.jobs = 1

UPDATE one_kinds SET label = 'busy' WHERE id IN (SELECT kind FROM oban_jobs WHERE state = 'running')

INSERT INTO one_log SELECT owner, state FROM oban_jobs WHERE owner IS NOT NULL

INSERT INTO one_kinds SELECT 100 + id, state FROM oban_jobs WHERE owner = 2

SELECT * FROM one_log ORDER BY 1

SELECT * FROM one_kinds ORDER BY 1

DELETE FROM one_users WHERE user_id IN (1, 2, 3)

DELETE FROM one_kinds WHERE id = 2

SELECT id, kind, owner, state FROM oban_jobs ORDER BY id

--- Functions and triggers

CREATE FUNCTION one_add(k text) RETURNS bigint LANGUAGE plpgsql AS $$
  DECLARE made bigint;
  BEGIN
    INSERT INTO oban_jobs (key, at) VALUES (k, clock_timestamp()) RETURNING id INTO made;
    PERFORM pg_notify('one', k);
    RETURN made;
  END $$

SELECT one_add('f')

SELECT count(one_add('each ' || name)) FROM one_users WHERE user_id BETWEEN 8 AND 12

-- params: 9
SELECT one_add('one ' || name) FROM one_users WHERE user_id = $1

BEGIN

SELECT count(one_add('lost ' || name)) FROM one_users

ROLLBACK

CREATE FUNCTION one_enqueue() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN INSERT INTO oban_jobs (key) VALUES ('log ' || NEW.user_id); RETURN NULL; END $$

CREATE TRIGGER one_enqueue AFTER INSERT ON one_log FOR EACH ROW EXECUTE FUNCTION one_enqueue()

INSERT INTO one_log VALUES (4, 'x'), (5, 'x'), (6, 'x'), (7, 'x')

CREATE TABLE oban_peers (n int GENERATED ALWAYS AS IDENTITY, job bigint REFERENCES oban_jobs)

CREATE FUNCTION one_touch() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN
    INSERT INTO oban_peers (job) SELECT NEW.id WHERE NOT EXISTS (SELECT FROM oban_peers WHERE job = NEW.id);
    IF FOUND THEN PERFORM pg_notify('one', NEW.state); END IF;
    RETURN NULL;
  END $$

CREATE FUNCTION one_done() RETURNS trigger LANGUAGE plpgsql AS $$
  BEGIN UPDATE one_users SET jobs = -1 WHERE user_id = NEW.owner; RETURN NULL; END $$

CREATE TRIGGER one_touch AFTER UPDATE ON oban_jobs FOR EACH ROW EXECUTE FUNCTION one_touch()

CREATE TRIGGER one_done AFTER UPDATE ON oban_jobs FOR EACH ROW EXECUTE FUNCTION one_done()

UPDATE oban_jobs SET state = 'done' WHERE owner IS NOT NULL

SELECT user_id FROM one_users WHERE jobs = -1 ORDER BY 1

SELECT count(*) FROM oban_peers

SELECT key FROM oban_jobs WHERE key IS NOT NULL ORDER BY key COLLATE "C"

--- A schema of single tables, whose functions build SQL and make tables

CREATE SCHEMA pgboss

CREATE TABLE pgboss.job (name text, user_id int, n serial) PARTITION BY LIST (name)

CREATE TABLE pgboss.common PARTITION OF pgboss.job FOR VALUES IN ('common')

CREATE FUNCTION pgboss.make(q text) RETURNS void LANGUAGE plpgsql AS $$
  BEGIN
    EXECUTE format('CREATE TABLE pgboss.%I PARTITION OF pgboss.job FOR VALUES IN (%L)', q, q);
    EXECUTE format('CREATE TABLE pgboss.%I (n serial)', q || '_notes');
  END $$

CREATE FUNCTION pgboss.size(q text) RETURNS bigint LANGUAGE plpgsql AS $$
  DECLARE n bigint;
  BEGIN EXECUTE format('SELECT count(*) FROM pgboss.%I', q) INTO n; RETURN n; END $$

SELECT pgboss.make('a')

BEGIN

SELECT pgboss.make('b')

INSERT INTO pgboss.b (name, user_id) VALUES ('b', 1)

CREATE TABLE pgboss.copied AS SELECT * FROM pgboss.job

COMMIT

INSERT INTO pgboss.job (name, user_id) VALUES ('a', 1), ('a', 2), ('b', 3), ('common', 4)

INSERT INTO pgboss.a_notes DEFAULT VALUES RETURNING n

SELECT pgboss.size('a'), pgboss.size('b'), pgboss.size('copied')

SELECT tablename FROM pg_tables WHERE schemaname = 'pgboss' ORDER BY 1

COPY pgboss.a TO STDOUT

ALTER TABLE pgboss.job ADD COLUMN note text DEFAULT 'x'

CREATE INDEX ON pgboss.a (user_id)

TRUNCATE pgboss.b

DROP TABLE pgboss.a, pgboss.a_notes

DROP TABLE pgboss.copied

CREATE TABLE pgboss.copied (a int)

SELECT * FROM pgboss.job ORDER BY n

DROP SCHEMA pgboss CASCADE

DROP TABLE oban_jobs, oban_peers, one_users, one_kinds, one_log

DROP FUNCTION one_add, one_enqueue, one_touch, one_done
