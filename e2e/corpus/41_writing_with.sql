--- WITH queries that write rows of several shards.

DROP TABLE IF EXISTS ww_todo, ww_done, ww_people, ww_profile, ww_kind, ww_job, ww_hits CASCADE

CREATE TABLE ww_todo (id int PRIMARY KEY, user_id int, task text, done bool NOT NULL DEFAULT false)

CREATE TABLE ww_done (user_id int, id int, task text, at date DEFAULT '2020-02-02')

CREATE TABLE ww_kind (id int PRIMARY KEY, name text)

INSERT INTO ww_kind VALUES (1, 'one'), (2, 'two')

INSERT INTO ww_todo SELECT i, i % 7, 't' || i FROM generate_series(1, 40) i

WITH s AS (UPDATE ww_todo SET done = true WHERE id = 5 RETURNING *) SELECT count(*) FROM s

WITH gone AS (DELETE FROM ww_todo WHERE id < 3 RETURNING *) SELECT count(*) FROM gone

WITH s AS (INSERT INTO ww_todo VALUES (50, 1, 'a', false), (51, 2, 'b', false), (52, 3, 'c', true) RETURNING *) SELECT count(*), json_agg(s) FROM s

--- as PostgREST writes them

-- params: x
WITH pgrst_source AS (UPDATE "public"."ww_todo" SET "task" = $1 WHERE "public"."ww_todo"."id" > 45 RETURNING "public"."ww_todo".*) SELECT '' AS total_result_set, pg_catalog.count(_postgrest_t) AS page_total, array[]::text[] AS header, coalesce(json_agg(_postgrest_t ORDER BY id), '[]')::character varying AS body, nullif(current_setting('response.headers', true), '') AS response_headers FROM (SELECT "ww_todo".* FROM "pgrst_source" AS "ww_todo") _postgrest_t

-- params: [{"id":60,"user_id":1,"task":"p"},{"id":61,"user_id":2,"task":null},{"id":62,"user_id":3,"task":"q"}]
WITH pgrst_source AS (WITH pgrst_payload AS (SELECT $1::json AS json_data), pgrst_body AS (SELECT CASE WHEN json_typeof(json_data) = 'array' THEN json_data ELSE json_build_array(json_data) END AS val FROM pgrst_payload) INSERT INTO "public"."ww_todo"("id", "task", "user_id") SELECT "id", "task", "user_id" FROM json_populate_recordset(null::"public"."ww_todo", (SELECT val FROM pgrst_body)) _ RETURNING "public"."ww_todo".*) SELECT pg_catalog.count(_postgrest_t) AS page_total, coalesce(json_agg(_postgrest_t), '[]') AS body FROM (SELECT * FROM "pgrst_source") _postgrest_t

WITH pgrst_source AS (DELETE FROM "public"."ww_todo" WHERE "public"."ww_todo"."id" >= 60 RETURNING 1) SELECT pg_catalog.count(_postgrest_t) AS page_total FROM (SELECT * FROM "pgrst_source") _postgrest_t

--- rows that go to another table

WITH gone AS (DELETE FROM ww_todo WHERE done RETURNING *) INSERT INTO ww_done (user_id, id, task) SELECT user_id, id, task FROM gone

SELECT * FROM ww_done ORDER BY id

-- params: 10
WITH gone AS (DELETE FROM ww_todo WHERE id < $1 RETURNING user_id, id, task) INSERT INTO ww_done SELECT * FROM gone RETURNING id, at

WITH moved AS (DELETE FROM ww_done WHERE id < 8 RETURNING *), back AS (INSERT INTO ww_todo (id, user_id, task) SELECT id, user_id, task FROM moved RETURNING id, done) SELECT m.id, m.task, b.done FROM moved m JOIN back b ON b.id = m.id

--- other parts that read

WITH s AS (UPDATE ww_todo SET task = upper(task) WHERE id IN (11, 12, 13) RETURNING id, user_id, task) SELECT s.task, k.name FROM s LEFT JOIN ww_kind k ON k.id = s.user_id

WITH kinds AS (SELECT id FROM ww_kind WHERE name = 'two'), s AS (UPDATE ww_todo t SET task = task || '!' FROM kinds WHERE kinds.id = t.user_id RETURNING t.id, t.task) SELECT s.*, (SELECT count(*) FROM kinds) FROM s

WITH big AS (SELECT max(id) AS id FROM ww_todo), s AS (DELETE FROM ww_todo WHERE id = (SELECT id FROM big) RETURNING id) SELECT id FROM s

WITH s AS (UPDATE ww_todo SET task = 'k' WHERE id = 20 RETURNING id), d AS (SELECT count(*) AS n FROM ww_done) SELECT s.id, d.n FROM s, d

WITH a AS (UPDATE ww_todo SET task = 'unseen' WHERE id > 30), b AS (INSERT INTO ww_done (user_id, id) VALUES (1, 100), (2, 101)) SELECT 1 AS one

SELECT id, user_id, task, done FROM ww_todo ORDER BY id

SELECT user_id, id, task FROM ww_done ORDER BY id

--- on one shard it runs as it is

WITH s AS (UPDATE ww_todo SET task = 'one' WHERE user_id = 3 RETURNING id) SELECT count(*) FROM s

WITH s AS (UPDATE ww_todo SET task = 'old' WHERE user_id = 3 RETURNING id) SELECT count(*) FROM ww_todo WHERE user_id = 3 AND task = 'one'

--- All parts see the tables as they were before

-- expect: refused
WITH s AS (UPDATE ww_todo SET task = 'new' WHERE id > 30 RETURNING id) SELECT count(*) FROM ww_todo WHERE task = 'new'

-- expect: refused
WITH s AS (UPDATE ww_todo SET done = true WHERE id > 30 RETURNING id), t AS (DELETE FROM ww_todo WHERE done RETURNING id) SELECT count(*) FROM t

--- A reference table

WITH s AS (UPDATE ww_kind SET name = name || random()::text WHERE id = 1 RETURNING id) SELECT * FROM s

WITH s AS (INSERT INTO ww_kind VALUES (3, 'three') RETURNING *) SELECT name FROM s

--- Ids from a sequence, and rows that refer to new ones

CREATE TABLE ww_people (id serial PRIMARY KEY, email text UNIQUE)

CREATE TABLE ww_profile (id serial PRIMARY KEY, person_id int REFERENCES ww_people, bio text)

WITH p AS (INSERT INTO ww_people (email) VALUES ('a@x'), ('b@x'), ('c@x') RETURNING id, email) SELECT id, email FROM p

WITH p AS (INSERT INTO ww_people (email) VALUES ('d@x') RETURNING id) INSERT INTO ww_profile (person_id, bio) SELECT id, 'bio' FROM p RETURNING id, person_id

WITH p AS (INSERT INTO ww_people (email) SELECT 'e' || i FROM generate_series(1, 4) i RETURNING id, email), q AS (INSERT INTO ww_profile (person_id, bio) SELECT id, email FROM p RETURNING *) SELECT bio, q.id = p.id - 3 FROM p JOIN q ON q.person_id = p.id

WITH p AS (INSERT INTO ww_people (email) VALUES ('z@x'), ('a@x') RETURNING id) SELECT * FROM p

SELECT id, email FROM ww_people WHERE email < 'e' ORDER BY id

--- A volatile query that a write joins runs once, so that rows of several shards get the same value

CREATE TABLE ww_hits (user_id int, page int, visit uuid)

INSERT INTO ww_hits SELECT i % 7, i % 3 FROM generate_series(1, 42) i

UPDATE ww_hits h SET visit = v.id FROM (SELECT DISTINCT p.page, gen_random_uuid() AS id FROM (SELECT DISTINCT page FROM ww_hits) p) v WHERE h.page = v.page

SELECT page, count(visit), count(DISTINCT visit) FROM ww_hits GROUP BY page ORDER BY page

WITH v AS (SELECT user_id % 2 AS half, gen_random_uuid() AS id FROM ww_hits GROUP BY 1) UPDATE ww_hits h SET visit = v.id FROM v WHERE h.user_id % 2 = v.half

SELECT count(DISTINCT visit), count(DISTINCT (visit, user_id % 2)::text) FROM ww_hits

UPDATE ww_hits SET visit = v.id FROM (SELECT gen_random_uuid()) v(id) WHERE page = 0

SELECT count(DISTINCT visit) FROM ww_hits WHERE page = 0

UPDATE ww_hits h SET visit = v.id FROM (SELECT page, gen_random_uuid() AS id FROM ww_hits GROUP BY page) v WHERE h.page = v.page AND h.user_id = 3 RETURNING h.user_id

DELETE FROM ww_hits h USING (SELECT page, random() AS r FROM ww_hits WHERE page > 0 GROUP BY page) v WHERE h.page = v.page AND v.r < 2

SELECT count(*) FROM ww_hits

DROP TABLE ww_hits

--- In a transaction, and taken back

BEGIN

WITH s AS (DELETE FROM ww_todo RETURNING id) SELECT count(*) > 20 FROM s

SELECT count(*) FROM ww_todo

ROLLBACK

SELECT count(*) > 20 FROM ww_todo

WITH s AS (DELETE FROM ww_todo RETURNING id) SELECT 1 / (count(*) - count(*)) FROM s

SELECT count(*) > 20 FROM ww_todo

CREATE TABLE ww_kept AS WITH s AS (DELETE FROM ww_done RETURNING user_id, id) SELECT * FROM s

DROP TABLE ww_todo, ww_done, ww_profile, ww_people, ww_kind

DROP TABLE IF EXISTS ww_kept

--- a parent and its children in one statement

CREATE TABLE ww_buyers (user_id bigint PRIMARY KEY)

CREATE TABLE ww_carts (id bigserial PRIMARY KEY, user_id bigint NOT NULL REFERENCES ww_buyers ON DELETE CASCADE)

CREATE TABLE ww_items (id bigserial PRIMARY KEY, cart_id bigint NOT NULL REFERENCES ww_carts ON DELETE CASCADE)

CREATE TABLE ww_wraps (item_id bigint NOT NULL REFERENCES ww_items ON DELETE CASCADE, n int)

CREATE TABLE ww_gifts (user_id bigint NOT NULL, cart_id bigint NOT NULL REFERENCES ww_carts)

INSERT INTO ww_buyers SELECT generate_series(1, 8)

-- params: 1
WITH c AS (INSERT INTO ww_carts (user_id) VALUES ($1) RETURNING id) INSERT INTO ww_items (cart_id) SELECT id FROM c RETURNING *

WITH c AS (INSERT INTO ww_carts VALUES (101, 1)) INSERT INTO ww_items VALUES (101, 101)

WITH i AS (INSERT INTO ww_items VALUES (201, 201)) INSERT INTO ww_carts VALUES (201, 1) RETURNING *

WITH c AS (INSERT INTO ww_carts VALUES (301, 1) RETURNING id) UPDATE ww_items SET cart_id = 301 WHERE id = 101

-- params: 2
WITH c AS (INSERT INTO ww_carts (user_id) VALUES ($1) RETURNING id) INSERT INTO ww_items (cart_id) SELECT id FROM c RETURNING *

WITH c AS (INSERT INTO ww_carts VALUES (102, 2)) INSERT INTO ww_items VALUES (102, 102)

WITH i AS (INSERT INTO ww_items VALUES (202, 202)) INSERT INTO ww_carts VALUES (202, 2) RETURNING *

WITH c AS (INSERT INTO ww_carts VALUES (302, 2) RETURNING id) UPDATE ww_items SET cart_id = 302 WHERE id = 101

-- params: 3
WITH c AS (INSERT INTO ww_carts (user_id) VALUES ($1) RETURNING id) INSERT INTO ww_items (cart_id) SELECT id FROM c RETURNING *

WITH c AS (INSERT INTO ww_carts VALUES (103, 3)) INSERT INTO ww_items VALUES (103, 103)

WITH i AS (INSERT INTO ww_items VALUES (203, 203)) INSERT INTO ww_carts VALUES (203, 3) RETURNING *

WITH c AS (INSERT INTO ww_carts VALUES (303, 3) RETURNING id) UPDATE ww_items SET cart_id = 303 WHERE id = 101

WITH c AS (INSERT INTO ww_carts (user_id) SELECT user_id FROM ww_buyers ORDER BY 1 RETURNING id), i AS (INSERT INTO ww_items (cart_id) SELECT id FROM c RETURNING id) INSERT INTO ww_wraps SELECT id, g FROM i, generate_series(1, 2) g

BEGIN

WITH c AS (INSERT INTO ww_carts VALUES (401, 1), (402, 2), (403, 3) RETURNING id), g AS (INSERT INTO ww_gifts SELECT 5, id FROM c), i AS (INSERT INTO ww_items SELECT id, id FROM c RETURNING id) SELECT count(*) FROM i

WITH c AS (INSERT INTO ww_carts SELECT 500 + g, g FROM generate_series(11, 18) g) INSERT INTO ww_buyers SELECT generate_series(11, 18)

COMMIT

DO $$ BEGIN FOR u IN 1..4 LOOP WITH c AS (INSERT INTO ww_carts VALUES (600 + u, u) RETURNING id) INSERT INTO ww_items SELECT id, id FROM c; END LOOP; END $$

CREATE FUNCTION ww_buy(u bigint) RETURNS bigint LANGUAGE sql AS 'WITH c AS (INSERT INTO ww_carts VALUES (700 + u, u) RETURNING id) INSERT INTO ww_items SELECT id, id FROM c RETURNING id'

SELECT ww_buy(1)

SELECT ww_buy(2)

WITH c AS (INSERT INTO ww_carts VALUES (801, 1) RETURNING id) INSERT INTO ww_items SELECT id, id + 1 FROM c

SELECT c.id, c.user_id, i.id, (SELECT count(*) FROM ww_wraps w WHERE w.item_id = i.id) FROM ww_carts c LEFT JOIN ww_items i ON i.cart_id = c.id ORDER BY 1, 3

-- expect: refused
WITH c AS (INSERT INTO ww_carts SELECT 900 + g, g FROM generate_series(21, 28) g RETURNING user_id) INSERT INTO ww_buyers SELECT * FROM c

DROP FUNCTION ww_buy

DROP TABLE ww_gifts, ww_wraps, ww_items, ww_carts, ww_buyers
