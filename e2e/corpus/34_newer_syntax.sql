--- Syntax of PostgreSQL 16 to 18. An older server reports its own errors, which are to be the same through the proxy.

DROP TABLE IF EXISTS new_user, new_tag, new_order, new_stay, new_night CASCADE

CREATE TABLE new_tag (user_id bigint, tag text)

CREATE TABLE new_order (user_id bigint, id int, n int, PRIMARY KEY (user_id, id))

INSERT INTO new_tag VALUES (1, 'u2'), (2, 'u3'), (3, 'u3'), (4, 'u4')

INSERT INTO new_order VALUES (1, 1, 5), (2, 1, 6), (3, 1, 7), (3, 2, 8)

--- Aggregates with a syntax of their own

SELECT JSON_ARRAYAGG(tag ORDER BY user_id), JSON_OBJECTAGG(user_id : tag) FROM new_tag WHERE user_id < 2

SELECT JSON_ARRAYAGG(tag ORDER BY user_id RETURNING jsonb) FROM new_tag

SELECT tag, JSON_ARRAYAGG(user_id ORDER BY user_id), count(*) FROM new_tag GROUP BY tag ORDER BY tag

SELECT user_id, JSON_ARRAYAGG(user_id ORDER BY user_id) OVER (PARTITION BY tag) FROM new_tag ORDER BY user_id

SELECT o.id, o.n, (SELECT JSON_ARRAYAGG(tag ORDER BY tag) FROM new_tag t WHERE t.user_id <> o.user_id) FROM new_order o ORDER BY o.user_id, o.id

SELECT o.user_id, o.id, JSON_ARRAYAGG(t.tag) FROM new_order o LEFT JOIN new_tag t ON t.tag = 'u' || o.n - 3 GROUP BY o.user_id, o.id ORDER BY 1, 2

SELECT t.tag, j.a FROM new_tag t, JSON_TABLE('[{"a": 1}, {"a": 3}]', '$[*]' COLUMNS (a int PATH '$.a')) j WHERE j.a = t.user_id ORDER BY 1

SELECT any_value(tag) FROM new_tag WHERE user_id = 1

--- MERGE

MERGE INTO new_order o USING (VALUES (1::bigint, 1), (5, 1)) v (u, i) ON o.user_id = v.u AND o.id = v.i AND o.user_id = 1 WHEN MATCHED THEN UPDATE SET n = n + 1 WHEN NOT MATCHED THEN DO NOTHING RETURNING merge_action(), o.n

--- Generated columns that are not stored, and constraints

CREATE TABLE new_user (id bigint PRIMARY KEY, user_id bigint, a int, b int GENERATED ALWAYS AS (a * 2) VIRTUAL, c int GENERATED ALWAYS AS (a + (1)), CONSTRAINT named NOT NULL a)

INSERT INTO new_user (id, user_id, a) VALUES (1, 1, 1), (2, 2, 2), (3, 3, 2)

SELECT * FROM new_user ORDER BY id

SELECT b, count(*), sum(c) FROM new_user GROUP BY b ORDER BY b

SELECT u.b, t.tag FROM new_user u JOIN new_tag t ON t.tag = 'u' || u.c ORDER BY 1, 2

ALTER TABLE new_user ADD COLUMN d int GENERATED ALWAYS AS (id) VIRTUAL, ADD CONSTRAINT positive CHECK (a > 100) NOT ENFORCED

ALTER TABLE new_user ADD CONSTRAINT other NOT NULL user_id NOT VALID

ALTER TABLE new_user VALIDATE CONSTRAINT other

CREATE TABLE new_stay (user_id bigint NOT NULL, rooms int4range, period daterange, enforced boolean, PRIMARY KEY (rooms, period WITHOUT OVERLAPS))

CREATE TABLE new_night (user_id bigint, likes bigint REFERENCES new_user (id) ON DELETE CASCADE NOT ENFORCED)

INSERT INTO new_stay VALUES (1, '[1,2]', '[2024-01-01,2024-01-05)', true)

INSERT INTO new_stay VALUES (1, '[1,2]', '[2024-01-03,2024-01-06)', true)

INSERT INTO new_stay VALUES (2, '[1,2]', '[2024-01-03,2024-01-06)', true)

INSERT INTO new_stay VALUES (4, '[1,2]', '[2024-01-03,2024-01-06)', true)

INSERT INTO new_night VALUES (1, 99)

--- Old and new rows

UPDATE new_order SET n = n + 1 WHERE user_id = 3 RETURNING old.n, new.n

UPDATE new_order SET n = n + 1 WHERE id = 1 RETURNING user_id, old.n, new.*

UPDATE new_order SET n = n + 1 WHERE user_id = 3 RETURNING WITH (OLD AS o, NEW AS n) o.n, n.n

UPDATE new_order SET n = n + 1 RETURNING WITH (OLD AS before) user_id, id, before.n, new.n

INSERT INTO new_order VALUES (1, 1, 0), (7, 1, 0) ON CONFLICT (user_id, id) DO UPDATE SET n = excluded.n RETURNING old.n, new.n, old.id IS NULL

DELETE FROM new_order WHERE id = 2 RETURNING old.n, new.n

--- What is wrong on every server

CREATE TABLE new_wrong (id int GENERATED ALWAYS AS (1) VIRTUALLY)

UPDATE new_order SET n = 1 RETURNING WITH (

ALTER TABLE new_order ADD CONSTRAINT x NOT ENFORCED

-- protocol: simple
UPDATE new_order SET n = 0; SELECT FROM WHERE

SELECT * FROM new_order ORDER BY user_id, id

DROP TABLE IF EXISTS new_night, new_stay, new_user, new_order, new_tag
