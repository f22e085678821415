--- Writes as fixtures, ORMs and dbt make them.

CREATE TYPE tw_mood AS ENUM ('up', 'down')

CREATE TABLE tw_people (user_id int PRIMARY KEY, name text)

INSERT INTO tw_people VALUES (1, 'a'), (1 + 1, 'b'), (2 ^ 3, 'c'), ((SELECT 6), 'd') RETURNING *

CREATE TABLE tw_scores (id serial PRIMARY KEY, user_id int NOT NULL, big bigint, code varchar(3), pad char(3), mood tw_mood, tags int[], at timestamp, doc json, bits bit(3))

INSERT INTO tw_scores (user_id, big, code, pad, mood, tags, at, doc, bits) VALUES
  ((SELECT user_id FROM tw_people WHERE name = 'b'), 9007199254740993, 'abc', 'ab', 'up', '{1}', '2024-01-01 10:00+05', '{"a":  1}', '101'),
  ((SELECT max(user_id) FROM tw_people), 2.5::float8, 12, NULL, NULL, ARRAY[2], '2024-01-01 10:00+05'::timestamptz, NULL, B'011') RETURNING id, user_id

-- params: a | 7 | d
INSERT INTO tw_scores (user_id, big) VALUES ((SELECT user_id FROM tw_people WHERE name = $1), $2), (6, (SELECT count(*) FROM tw_people WHERE name < $3))

INSERT INTO tw_scores (id, user_id, big) VALUES (20, 1, (SELECT count(*) FROM tw_scores)), (21, 2, (SELECT count(*) FROM tw_scores))

INSERT INTO tw_scores (id, user_id, code) VALUES (30, 1 + 0, 'a'), (31, 2, 'too long')

INSERT INTO tw_scores (id, user_id, big) VALUES (30, 1 + 0, 1), (31, 2, '1'::text)

SELECT id, user_id, big, code, pad, mood::text, tags, at, doc, bits FROM tw_scores

INSERT INTO tw_people VALUES (1, 'A'), (2, 'B'), (9, 'I') ON CONFLICT (user_id) DO UPDATE SET (user_id, name) = (excluded.user_id, excluded.name)

INSERT INTO tw_people VALUES (6, 'D') ON CONFLICT (user_id) DO UPDATE SET (user_id, name) = ROW(excluded.*)

CREATE TABLE tw_orders (id int PRIMARY KEY, user_id int NOT NULL, total int)

INSERT INTO tw_orders SELECT g, g, 0 FROM generate_series(1, 8) g

CREATE TEMP TABLE tw_fresh AS SELECT g AS id, g AS user_id, g * 10 AS total FROM generate_series(4, 12) g

-- from: 15
MERGE INTO tw_orders o USING tw_fresh f ON o.id = f.id
  WHEN MATCHED THEN UPDATE SET id = f.id, user_id = f.user_id, total = f.total WHEN NOT MATCHED THEN INSERT VALUES (f.id, f.user_id, f.total)

-- from: 15
MERGE INTO tw_people p USING tw_orders o ON p.user_id = o.user_id WHEN MATCHED THEN UPDATE SET user_id = o.user_id, name = name || total

-- from: 15
-- expect: refused
MERGE INTO tw_people p USING tw_orders o ON p.user_id = o.user_id AND total > 0 WHEN MATCHED THEN UPDATE SET user_id = o.total

UPDATE tw_fresh SET user_id = 1

-- from: 15
-- expect: refused
MERGE INTO tw_orders o USING tw_fresh f ON f.id = o.id
  WHEN MATCHED THEN UPDATE SET user_id = f.user_id WHEN NOT MATCHED THEN INSERT VALUES (f.id, f.user_id, f.total)

SELECT * FROM tw_orders FULL JOIN tw_people USING (user_id)

DROP TABLE tw_fresh

DROP TABLE tw_people, tw_scores, tw_orders

DROP TYPE tw_mood
