--- INSERT … ON CONFLICT of several rows, where the shard of a row depends on values that only a shard knows, or on the rows before it.

DROP TABLE IF EXISTS br_tags, br_two, br_days, br_users, br_orders, br_log CASCADE

CREATE TABLE br_tags (user_id bigint, name text, n int DEFAULT 0)

CREATE UNIQUE INDEX br_tags_name ON br_tags (lower(name))

INSERT INTO br_tags VALUES (1, 'A'), (2, 'B'), (3, 'C'), (4, 'D')

INSERT INTO br_tags VALUES (5, 'a'), (5, 'b'), (5, 'c'), (5, 'e') ON CONFLICT DO NOTHING

INSERT INTO br_tags VALUES (5, 'd'), (5, 'f'), (5, 'a'), (1, 'F'), (1, 'g'), (5, 'b') ON CONFLICT DO NOTHING RETURNING *

-- params: 5 | a | b | h
INSERT INTO br_tags VALUES ($1, $2), ($1, $4), ($1, $3) ON CONFLICT (lower(name)) DO UPDATE SET n = br_tags.n + 1 RETURNING *

INSERT INTO br_tags VALUES (5, 'a'), (5, 'b'), (5, 'i'), (5, 'A') ON CONFLICT (lower(name)) DO UPDATE SET n = 7

INSERT INTO br_tags VALUES (5, 'a'), (5, 'j'), (5, 'b'), (1, 'J') ON CONFLICT (lower(name)) DO UPDATE SET n = 7

INSERT INTO br_tags SELECT 5, x FROM unnest(ARRAY['a', 'b', 'k', 'c', 'K']) x ON CONFLICT DO NOTHING

INSERT INTO br_tags SELECT 2, x FROM unnest(ARRAY['a', 'l', 'd']) x ON CONFLICT (lower(name)) DO UPDATE SET n = br_tags.n + 1 RETURNING *

WITH i AS (INSERT INTO br_tags VALUES (5, 'a'), (5, 'm'), (2, 'd'), (5, 'b') ON CONFLICT DO NOTHING RETURNING name) SELECT * FROM i

BEGIN

INSERT INTO br_tags VALUES (6, 'n')

INSERT INTO br_tags VALUES (2, 'a'), (2, 'N'), (2, 'o') ON CONFLICT DO NOTHING RETURNING *

INSERT INTO br_tags SELECT 1, x FROM unnest(ARRAY['O', 'p', 'n']) x ON CONFLICT (lower(name)) DO UPDATE SET n = 9

COMMIT

SELECT * FROM br_tags ORDER BY lower(name)

INSERT INTO br_tags VALUES (3, 'P')

--- A row that one constraint keeps out takes no value from a later row.

CREATE TABLE br_two (user_id bigint, k int, e text UNIQUE, h int UNIQUE, PRIMARY KEY (user_id, k))

INSERT INTO br_two VALUES (3, 2, 'c', 3), (4, 1, 'e', 4)

INSERT INTO br_two VALUES (3, 2, 'b', 5), (5, 2, 'a', 5) ON CONFLICT DO NOTHING

INSERT INTO br_two VALUES (1, 1, 'f', 6), (1, 1, 'g', 7), (2, 1, 'g', 8), (6, 1, 'c', 9) ON CONFLICT DO NOTHING RETURNING *

--- Another constraint fails during the trial.

INSERT INTO br_two VALUES (5, 7, lower('C'), 20), (5, 8, lower('X'), 6), (5, 9, lower('F'), 21) ON CONFLICT (e) DO NOTHING

--- DO UPDATE with a condition.

INSERT INTO br_two VALUES (2, 5, 'c', 30), (1, 5, 'e', 31), (1, 6, 'y', 32) ON CONFLICT (e) DO UPDATE SET h = excluded.h WHERE br_two.h = 3 RETURNING *

INSERT INTO br_two VALUES (2, 5, 'c', 33), (1, 5, 'e', 34), (6, 6, 'c', 35) ON CONFLICT (e) DO UPDATE SET h = excluded.h WHERE br_two.h > 4 RETURNING *

-- rows: ordered
INSERT INTO br_two VALUES (2, 7, 'r', 40), (1, 7, 's', 41), (5, 7, 'e', 42), (3, 7, 't', 43), (1, 8, 'c', 44), (1, 9, 'u', 45) ON CONFLICT (e) DO UPDATE SET h = excluded.h WHERE br_two.h > 4 RETURNING *

-- params: r | s
-- rows: ordered
INSERT INTO br_two VALUES (5, 11, lower($1), 50), (5, 12, 'v', 51), (5, 13, $2, 52), (5, 14, 't', 53) ON CONFLICT (e) DO UPDATE SET h = excluded.h WHERE br_two.h <> 41 RETURNING *

INSERT INTO br_two VALUES (3, 20, 'u', 60)

--- Get or create.

WITH i AS (INSERT INTO br_two VALUES (1, 30, 'c', 70) ON CONFLICT (e) DO NOTHING RETURNING *) SELECT * FROM i UNION ALL SELECT * FROM br_two WHERE e = 'c'

-- params: 1 | w
WITH i AS (INSERT INTO br_two VALUES ($1, 31, $2, 71) ON CONFLICT (e) DO NOTHING RETURNING user_id) SELECT user_id, true FROM i UNION ALL SELECT user_id, false FROM br_two WHERE e = $2 LIMIT 1

-- params: 2 | w
WITH i AS (INSERT INTO br_two VALUES ($1, 32, $2, 72) ON CONFLICT (e) DO NOTHING RETURNING user_id) SELECT user_id, true FROM i UNION ALL SELECT user_id, false FROM br_two WHERE e = $2 LIMIT 1

SELECT * FROM br_two ORDER BY e

CREATE TABLE br_users (user_id bigserial PRIMARY KEY, email text UNIQUE, n int)

INSERT INTO br_users (email, n) VALUES ('a', 1), ('b', 2), ('c', 3), ('d', 4)

WITH i AS (INSERT INTO br_users (email) VALUES ('a') ON CONFLICT (email) DO NOTHING RETURNING *) SELECT * FROM i UNION ALL SELECT * FROM br_users WHERE email = 'a'

WITH i AS (INSERT INTO br_users (email) VALUES ('z') ON CONFLICT (email) DO NOTHING RETURNING *) SELECT * FROM i UNION ALL SELECT * FROM br_users WHERE email = 'z'

--- MERGE by a unique value.

-- from: 15
MERGE INTO br_users t USING (VALUES (101, 'a', 10), (102, 'e', 11), (103, 'd', 12), (104, NULL, 13)) s(id, email, n) ON t.email = s.email WHEN MATCHED THEN UPDATE SET n = s.n WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.email, s.n)

-- from: 15
-- params: b | f
MERGE INTO br_users USING (SELECT unnest(ARRAY[$1::text, $2, 'c']) AS mail) s ON mail = email WHEN MATCHED AND n = 3 THEN DELETE WHEN MATCHED THEN UPDATE SET n = 20 WHEN NOT MATCHED THEN INSERT (email, n) VALUES (mail, 21)

-- from: 15
MERGE INTO br_users t USING br_two s ON t.email = s.e WHEN MATCHED THEN UPDATE SET n = s.h WHEN NOT MATCHED THEN INSERT (email, n) VALUES (s.e, s.h)

-- from: 15
MERGE INTO br_users t USING (VALUES ('a'), ('b'), ('a')) s(email) ON t.email = s.email WHEN MATCHED THEN UPDATE SET n = 0 WHEN NOT MATCHED THEN INSERT (email) VALUES (s.email)

-- from: 15
MERGE INTO br_users t USING (VALUES (111, 'new'), (112, 'new'), (113, 'new')) s(id, email) ON t.email = s.email WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.email)

-- from: 15
MERGE INTO br_users t USING (VALUES (111, 'new'), (112, 'new'), (113, 'new')) s(id, email) ON t.email = s.email WHEN NOT MATCHED AND s.id = 113 THEN INSERT VALUES (s.id, s.email)

SELECT email, n FROM br_users ORDER BY email

CREATE TABLE br_days (user_id bigint, id serial, day date UNIQUE)

INSERT INTO br_days (user_id, day) VALUES (1, '2020-01-01'), (2, '2020-01-02')

INSERT INTO br_days (user_id, day) VALUES (5, '2020-01-01'), (5, '2020-01-03'), (5, '2020-01-02') ON CONFLICT DO NOTHING RETURNING *

--- A deferred trigger writes unique values.

CREATE TABLE br_orders (user_id bigint, code text)

CREATE TABLE br_log (user_id bigint, code text UNIQUE)

CREATE OR REPLACE FUNCTION br_note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO br_log VALUES (NEW.user_id, NEW.code); RETURN NULL; END $$

CREATE CONSTRAINT TRIGGER br_note AFTER INSERT ON br_orders DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION br_note()

INSERT INTO br_orders VALUES (1, 'a')

INSERT INTO br_orders VALUES (2, 'a')

BEGIN

INSERT INTO br_orders VALUES (2, 'b'), (4, 'c')

SELECT count(*) FROM br_log

COMMIT

BEGIN

INSERT INTO br_orders VALUES (1, 'c')

COMMIT

BEGIN

INSERT INTO br_orders VALUES (1, 'd')

SET CONSTRAINTS br_note IMMEDIATE

SELECT user_id FROM br_log WHERE code = 'd'

COMMIT

SELECT * FROM br_log ORDER BY code

SELECT * FROM br_orders ORDER BY code

DROP TABLE br_tags, br_two, br_days, br_users, br_orders, br_log

DROP FUNCTION br_note
