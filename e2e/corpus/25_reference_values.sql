--- Reference tables get values that would be others on each shard: all copies have the same.

DROP TABLE IF EXISTS rv_a, rv_b, rv_plain, rv_trig, rv_uuid, rv_serial, rv_text, rv_defaults, rv_none, rv_tenant CASCADE

CREATE TABLE rv_a (id int PRIMARY KEY, token uuid DEFAULT gen_random_uuid(), at timestamptz NOT NULL DEFAULT now(), r float8 DEFAULT random(), t text, up text GENERATED ALWAYS AS (upper(t)) STORED)

CREATE TABLE rv_b (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, name text UNIQUE, at timestamptz DEFAULT clock_timestamp(), n int DEFAULT 0)

CREATE TABLE rv_plain (x int, at timestamptz)

INSERT INTO rv_a (id, t) VALUES (1, 'a'), (2, 'b"\ü'), (3, NULL)

INSERT INTO rv_a (id, t) VALUES (4, 'd') RETURNING id, up, at <= now() AS past, token IS NOT NULL AS token

-- params: 5 | e
INSERT INTO rv_a (id, t) VALUES ($1, $2) RETURNING id, t, r < 1

-- params: 6 | 2021-02-03 04:05:06+00
INSERT INTO rv_a (id, at) VALUES ($1, $2) RETURNING id, at, up

INSERT INTO rv_a (id) VALUES (1)

INSERT INTO rv_a (id, t) VALUES (1, 'x'), (8, 'h') ON CONFLICT DO NOTHING RETURNING id

INSERT INTO rv_a (id, t) VALUES (1, 'x'), (9, 'i') ON CONFLICT (id) DO UPDATE SET t = excluded.t, at = now() RETURNING id, t, up

INSERT INTO rv_a (id, t) SELECT id + 10, t FROM rv_a WHERE id < 4 RETURNING id

INSERT INTO rv_a (id, t) SELECT 1000, 'none' WHERE false

INSERT INTO rv_a SELECT 20, gen_random_uuid(), now(), random(), 'all'

SELECT id, t, up FROM rv_a ORDER BY id

SELECT count(DISTINCT token), count(DISTINCT r), min(at) > now() - interval '1 hour' FROM rv_a WHERE id <> 6

UPDATE rv_a SET at = now() - interval '3 days', t = t || '!' WHERE id < 3 RETURNING id, t, up

UPDATE rv_a SET r = random() * 0, token = DEFAULT

UPDATE rv_a SET at = clock_timestamp() WHERE id = 999

UPDATE rv_a SET t = 'old' WHERE at < now() - interval '2 days' AND id <> 6 RETURNING id

UPDATE rv_a SET t = b.t FROM rv_a b WHERE rv_a.id = b.id + 1 AND b.id IN (4, 5)

DELETE FROM rv_a WHERE at < now() - interval '2 days' RETURNING id, t

DELETE FROM rv_a WHERE at < now() - interval '2 days'

SELECT id, t, r FROM rv_a ORDER BY id

INSERT INTO rv_b (name) VALUES ('x'), ('y') RETURNING id, name, n

INSERT INTO rv_b (name) VALUES ('x') ON CONFLICT (name) DO UPDATE SET n = rv_b.n + 1, at = now() RETURNING id, n

INSERT INTO rv_b (name) VALUES ('x')

UPDATE rv_b SET at = now(), n = n + 1 RETURNING id, name, n

INSERT INTO rv_plain VALUES (1, now()), (2, CURRENT_TIMESTAMP), (3, 'now')

INSERT INTO rv_plain VALUES (4, now()) RETURNING x

SELECT x, at IS NULL FROM rv_plain ORDER BY 1

UPDATE rv_plain SET at = now()

BEGIN

INSERT INTO rv_plain VALUES (5, now()), (6, now())

SELECT count(DISTINCT at) FROM rv_plain WHERE x > 4

SAVEPOINT s

INSERT INTO rv_b (id, name) OVERRIDING SYSTEM VALUE VALUES (1, 'again')

ROLLBACK TO s

INSERT INTO rv_a (id, t) VALUES (300, 'in') RETURNING up

COMMIT

SELECT up FROM rv_a WHERE id = 300

CREATE TABLE rv_trig (id int PRIMARY KEY, at timestamptz DEFAULT now())

CREATE FUNCTION rv_touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'

CREATE TRIGGER touch BEFORE INSERT ON rv_trig FOR EACH ROW EXECUTE FUNCTION rv_touch()

INSERT INTO rv_trig VALUES (1)

DROP TABLE rv_a, rv_b, rv_plain, rv_trig

DROP FUNCTION rv_touch()

--- Defaults of the shard key, and rows of nothing but defaults.

CREATE TABLE rv_uuid (user_id uuid PRIMARY KEY DEFAULT gen_random_uuid(), n int DEFAULT 3, t text)

CREATE TABLE rv_serial (user_id bigserial PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY (START 50), t text DEFAULT 'none')

CREATE TABLE rv_text (user_id text PRIMARY KEY DEFAULT 'it''s ' || (1 + 1) || '\', n int)

CREATE TABLE rv_defaults (id serial PRIMARY KEY, at timestamptz DEFAULT now(), t text DEFAULT 'x')

CREATE TABLE rv_none (user_id int PRIMARY KEY, n int)

INSERT INTO rv_uuid DEFAULT VALUES

INSERT INTO rv_uuid DEFAULT VALUES RETURNING n, t, user_id IS NULL AS none

INSERT INTO rv_uuid (t) VALUES ('a'), ('b'), ('c'), ('d') RETURNING n, t

INSERT INTO rv_uuid VALUES (DEFAULT, 5, 'e'), ('00000000-0000-0000-0000-000000000001', 6, 'f') RETURNING t

-- params: g | 7
INSERT INTO rv_uuid (t, n) VALUES ($1, $2) RETURNING t, n

INSERT INTO rv_uuid (user_id, t) VALUES (gen_random_uuid(), 'h'), (gen_random_uuid(), 'i') RETURNING t

-- params: j
INSERT INTO rv_uuid (user_id, t) VALUES (gen_random_uuid(), $1) ON CONFLICT (user_id) DO NOTHING

SELECT count(*), count(DISTINCT user_id), sum(n) FROM rv_uuid

SELECT DISTINCT substr(user_id::text, 15, 1) FROM rv_uuid WHERE n <> 6

INSERT INTO rv_serial DEFAULT VALUES RETURNING *

INSERT INTO public.rv_serial AS r DEFAULT VALUES RETURNING r.user_id, r.n

INSERT INTO rv_serial (t) VALUES ('x') RETURNING *

INSERT INTO rv_text DEFAULT VALUES RETURNING *

INSERT INTO rv_text (n) VALUES (1)

INSERT INTO rv_text (user_id, n) VALUES (upper('x'), 2), (lower('Y'), 3) RETURNING *

INSERT INTO rv_defaults DEFAULT VALUES RETURNING id, t

INSERT INTO rv_defaults DEFAULT VALUES

SELECT id, t FROM rv_defaults ORDER BY id

INSERT INTO rv_none DEFAULT VALUES

INSERT INTO rv_none (n) VALUES (1)

CREATE TABLE rv_tenant (user_id bigint PRIMARY KEY DEFAULT current_setting('app.tenant')::bigint, t text)

SET app.tenant = 77

INSERT INTO rv_tenant (t) VALUES ('set') RETURNING *

BEGIN

SET LOCAL app.tenant = 78

INSERT INTO rv_tenant (t) VALUES ('local'), ('twice') RETURNING *

ROLLBACK

BEGIN

SET LOCAL app.tenant = 79

INSERT INTO rv_tenant (t) VALUES ('local') RETURNING *

SELECT * FROM rv_tenant ORDER BY user_id

COMMIT

RESET app.tenant

DROP TABLE rv_uuid, rv_serial, rv_text, rv_defaults, rv_none, rv_tenant

--- New columns of tables with rows.

CREATE TABLE rv_grows (id int PRIMARY KEY, t text)

CREATE TABLE rv_keyless (t text)

INSERT INTO rv_grows VALUES (1, 'a'), (2, 'b'), (3, 'c')

INSERT INTO rv_keyless VALUES ('a'), ('b'), ('b')

ALTER TABLE rv_grows ADD COLUMN at timestamptz NOT NULL DEFAULT now(), ADD COLUMN day date DEFAULT CURRENT_DATE

ALTER TABLE rv_grows ADD COLUMN token uuid DEFAULT gen_random_uuid(), ADD COLUMN r float8 NOT NULL DEFAULT random()

ALTER TABLE rv_grows ADD COLUMN n serial UNIQUE

ALTER TABLE rv_grows ADD COLUMN IF NOT EXISTS n serial

ALTER TABLE rv_keyless ADD COLUMN id bigserial PRIMARY KEY

SELECT count(DISTINCT at), count(DISTINCT day), count(DISTINCT token), count(DISTINCT r), min(n), max(n) FROM rv_grows

SELECT * FROM rv_keyless ORDER BY id

INSERT INTO rv_grows (id) VALUES (4) RETURNING n, at = now() AS now, t

INSERT INTO rv_keyless VALUES ('d') RETURNING id

DROP TABLE rv_grows, rv_keyless
