--- A transaction has one time on all shards: in statements, defaults, COPY and ALTER TABLE.

DROP TABLE IF EXISTS tt_users, tt_rows, tt_ids, tt_touched, tt_made, tt_stamps CASCADE

CREATE TABLE tt_users (user_id int PRIMARY KEY, seen timestamptz)

CREATE TABLE tt_rows (user_id int, n int, made timestamptz DEFAULT now(), day date DEFAULT CURRENT_DATE, utc timestamp DEFAULT (now() AT TIME ZONE 'utc'))

CREATE TABLE tt_ids (id bigserial PRIMARY KEY, user_id int NOT NULL, code text UNIQUE, made timestamptz NOT NULL DEFAULT CURRENT_TIMESTAMP)

INSERT INTO tt_users SELECT generate_series(1, 12)

UPDATE tt_users SET seen = now()

SELECT count(DISTINCT seen) FROM tt_users

SELECT count(DISTINCT t) FROM (SELECT now() + user_id * interval '0' AS t FROM tt_users WHERE seen < now()) s

-- compare: shape
SELECT now(), (pg_catalog.now())::date, CURRENT_TIMESTAMP(2), localtime, current_time, localtimestamp, transaction_timestamp(), 'now'::timestamp, 1 AS current_date FROM tt_users

SELECT user_id, now()::date - seen::date < 2, count(*) FROM tt_users GROUP BY user_id, now()::date - seen::date

SELECT user_id, now > seen, t > seen FROM tt_users, now(), transaction_timestamp() t

UPDATE tt_users SET seen = now() WHERE missing = 1

BEGIN

UPDATE tt_users SET seen = now() WHERE user_id = 1

-- params: 2
UPDATE tt_users SET seen = CURRENT_TIMESTAMP WHERE user_id = $1

-- params: 3
UPDATE tt_users SET seen = CURRENT_TIMESTAMP WHERE user_id = $1

-- params: 4
UPDATE tt_users SET seen = CURRENT_TIMESTAMP WHERE user_id = $1

-- params: 5
UPDATE tt_users SET seen = CURRENT_TIMESTAMP WHERE user_id = $1

SAVEPOINT a

UPDATE tt_users SET seen = now() WHERE user_id = 2 AND missing

ROLLBACK TO a

SELECT count(*), count(DISTINCT seen) FROM tt_users WHERE seen = now()

UPDATE tt_users SET seen = now()

DELETE FROM tt_users WHERE seen < (SELECT max(seen) FROM tt_users)

DELETE FROM tt_users WHERE seen IS DISTINCT FROM now()

INSERT INTO tt_rows (user_id) VALUES (1), (2), (3), (4), (5)

INSERT INTO tt_rows VALUES (1, 1), (2, 1), (3, 1)

INSERT INTO tt_rows AS r VALUES (1, 1, DEFAULT), (2, 1, now()), (3, 1, DEFAULT) RETURNING r.made = now()

INSERT INTO tt_rows DEFAULT VALUES

INSERT INTO tt_rows SELECT user_id, '2' FROM tt_users

INSERT INTO tt_rows (user_id) SELECT user_id + 1 FROM tt_users

INSERT INTO tt_rows SELECT * FROM generate_series(1, 8)

INSERT INTO tt_rows (user_id, n) (SELECT DISTINCT ON (user_id) user_id, NULL::int FROM tt_users ORDER BY 1)

INSERT INTO tt_rows (user_id) SELECT user_id FROM tt_users UNION ALL SELECT user_id FROM tt_users ON CONFLICT DO NOTHING

WITH w AS (INSERT INTO tt_rows (user_id) SELECT user_id FROM tt_users RETURNING made) SELECT count(DISTINCT made) FROM w

COPY tt_rows (user_id, n) FROM STDIN
-- data:
1	3
2	3
3	3
4	3
5	3
6	3

COPY tt_rows (n, user_id) FROM STDIN (FORMAT csv, HEADER)
-- data:
n,user_id
4,1
4,2
4,3

SELECT count(*), count(*) FILTER (WHERE made = now() AND day = current_date AND utc = now() AT TIME ZONE 'utc') FROM tt_rows

COMMIT

BEGIN

SET LOCAL DateStyle = 'SQL, DMY'

SET LOCAL TIME ZONE 'Asia/Kolkata'

UPDATE tt_rows SET made = DEFAULT, (day, utc) = (DEFAULT, DEFAULT)

-- from: 15
MERGE INTO tt_rows r USING tt_users u ON r.user_id = u.user_id AND r.n = 4 WHEN MATCHED THEN UPDATE SET made = DEFAULT WHEN NOT MATCHED THEN INSERT (user_id) VALUES (u.user_id)

COPY tt_rows (user_id) FROM STDIN
-- data:
1
2
3

SET LOCAL DateStyle = 'ISO, MDY'

SELECT count(*), count(*) FILTER (WHERE made = now() AND day = current_date AND utc = now() AT TIME ZONE 'utc') FROM tt_rows

COMMIT

BEGIN

INSERT INTO tt_ids (user_id, code) VALUES (1, 'c1')

INSERT INTO tt_ids (user_id, code) VALUES (2, 'c2')

INSERT INTO tt_ids (user_id, code) VALUES (3, 'c3')

COPY tt_ids (user_id) FROM STDIN
-- data:
1
2
3

COMMIT

SELECT count(*), count(DISTINCT made) FROM tt_ids

BEGIN

UPDATE tt_ids SET made = now() WHERE id = 4

UPDATE tt_ids SET made = now() WHERE id = 5

UPDATE tt_ids SET made = now() WHERE id = 6

INSERT INTO tt_ids (user_id, code) VALUES (1, 'c1'), (2, 'c2'), (3, 'c3'), (4, 'c4') ON CONFLICT (code) DO UPDATE SET made = excluded.made

UPDATE tt_ids SET user_id = user_id + 1, made = now() WHERE id < 3

COMMIT

SELECT count(*), count(DISTINCT made) FROM tt_ids

PREPARE tt_stamp AS UPDATE tt_users SET seen = now()

PREPARE tt_set (timestamptz) AS UPDATE tt_users SET seen = $1

-- protocol: simple
EXECUTE tt_stamp

SELECT count(DISTINCT seen) FROM tt_users

BEGIN

-- protocol: simple
EXECUTE tt_stamp

SELECT count(*) FROM tt_users WHERE seen = now()

COMMIT

-- protocol: simple
EXECUTE tt_set(now())

SELECT count(DISTINCT seen) FROM tt_users

DEALLOCATE tt_stamp

DEALLOCATE tt_set

BEGIN

UPDATE tt_users SET seen = now()

UPDATE tt_users SET seen = statement_timestamp() WHERE user_id > 4

UPDATE tt_users SET seen = statement_timestamp() WHERE user_id > 8

SELECT count(DISTINCT seen), min(seen) = now() FROM tt_users

COMMIT

ALTER TABLE tt_users ADD COLUMN added timestamptz DEFAULT now() NOT NULL, ADD other int

INSERT INTO tt_users VALUES (13)

SELECT count(DISTINCT added) FROM tt_users

SELECT column_default FROM information_schema.columns WHERE table_name = 'tt_users' AND column_name = 'added'

CREATE TABLE tt_made AS SELECT user_id, now() FROM tt_users

SELECT count(DISTINCT now) FROM tt_made

--- A statement agrees with the triggers of its shard.

CREATE TABLE tt_touched (user_id int, made timestamptz DEFAULT now(), changed timestamptz)

CREATE OR REPLACE FUNCTION tt_touch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changed = now(); RETURN NEW; END $$

CREATE TRIGGER touch BEFORE INSERT OR UPDATE ON tt_touched FOR EACH ROW EXECUTE FUNCTION tt_touch()

BEGIN

UPDATE tt_users SET seen = now()

INSERT INTO tt_touched (user_id) SELECT generate_series(1, 8)

DELETE FROM tt_touched WHERE changed <> now() OR changed <> made

SELECT count(*) FROM tt_touched WHERE changed = now()

COMMIT

CREATE VIEW tt_fresh AS SELECT user_id FROM tt_users WHERE seen >= now()

BEGIN

UPDATE tt_users SET seen = now()

-- expect: refused
SELECT count(*) FROM tt_fresh

ROLLBACK

--- The copies of a reference table get one time from the text "now".

CREATE TABLE tt_stamps (id int PRIMARY KEY, note text, at timestamptz, span tstzrange)

INSERT INTO tt_stamps (id, at) VALUES (1, ('n' || 'ow')::timestamptz)

INSERT INTO tt_stamps (id, span) VALUES (2, '[now,infinity)')

INSERT INTO tt_stamps SELECT * FROM json_populate_record(NULL::tt_stamps, '{"id": 3, "at": "now"}')

COPY tt_stamps (id, note, at) FROM STDIN
-- data:
4	now	2020-01-01

UPDATE tt_stamps SET at = note::timestamptz WHERE id = 4

-- expect: refused
COPY tt_stamps (id, at) FROM STDIN
-- data:
5	now

SELECT s.id, count(DISTINCT (s.at, s.span)::text) FROM tt_users, tt_stamps s GROUP BY 1

DROP TABLE tt_users, tt_rows, tt_ids, tt_touched, tt_made, tt_stamps CASCADE

DROP FUNCTION tt_touch

--- A routine that the proxy runs has the same time in its variables.

CREATE TABLE tt_swept (user_id int, seen timestamptz)

INSERT INTO tt_swept SELECT generate_series(1, 8)

DO $$ DECLARE stamp timestamptz := now(); BEGIN UPDATE tt_swept SET seen = now(); DELETE FROM tt_swept WHERE seen <> stamp; END $$

BEGIN

SELECT count(*) FROM tt_swept WHERE user_id = 1

UPDATE tt_swept SET seen = now() WHERE user_id = 2

DO $$ DECLARE stamp timestamptz := now(); word timestamptz := 'now'; BEGIN
  UPDATE tt_swept SET seen = now() WHERE user_id <> 2; DELETE FROM tt_swept WHERE seen <> stamp OR seen <> word; END $$

COMMIT

SELECT count(*) FROM tt_swept

UPDATE tt_swept SET seen = '2020-01-01'

BEGIN

UPDATE tt_swept SET seen = 'now'

INSERT INTO tt_swept VALUES (1, 'now'), (2, 'now()'), (3, timestamptz 'now'), (4, now())

DELETE FROM tt_swept WHERE seen <> 'now'

COMMIT

SELECT count(*), count(DISTINCT seen) FROM tt_swept

ALTER TABLE tt_swept ADD born timestamp DEFAULT 'now' NOT NULL

SELECT count(DISTINCT born) FROM tt_swept

CREATE TABLE tt_copied (id int PRIMARY KEY, a timestamptz, b timestamptz, c timestamptz)

DO $$ BEGIN INSERT INTO tt_copied VALUES (1, 'now'); END $$

DO $$ DECLARE word timestamptz := 'now'; BEGIN UPDATE tt_copied SET b = word; END $$

PREPARE tt_word AS UPDATE tt_copied SET c = $1

-- protocol: simple
EXECUTE tt_word('now')

DEALLOCATE tt_word

SELECT count(DISTINCT a), count(DISTINCT b), count(DISTINCT c) FROM tt_swept, tt_copied

DROP TABLE tt_swept, tt_copied
