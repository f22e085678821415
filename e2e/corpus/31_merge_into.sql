--- MERGE over several shards: pairs that meet by the shard key, and rows that go to where their key belongs.

DROP TABLE IF EXISTS mi, mi_new, mi_kind CASCADE

CREATE TABLE mi (user_id bigint PRIMARY KEY, n int, t text COLLATE "C")

CREATE TABLE mi_new (user_id bigint NOT NULL, id int NOT NULL, n int, t text, PRIMARY KEY (user_id, id))

CREATE TABLE mi_kind (n int PRIMARY KEY, title text)

INSERT INTO mi VALUES (1, 1, 'a'), (2, 2, 'B'), (3, 3, NULL), (4, 1, 'd'), (5, 2, 'e'), (6, NULL, 'f')

INSERT INTO mi_new VALUES (1, 1, 10, 'x'), (3, 1, 30, 'y'), (5, 1, NULL, 'z'), (7, 1, 70, 'new'), (8, 1, 80, 'new'), (9, 1, 90, NULL), (9, 2, 91, 'two')

INSERT INTO mi_kind VALUES (1, 'one'), (2, 'two'), (3, 'three')

MERGE INTO mi USING mi_new s ON mi.user_id = s.user_id AND s.id = 1 WHEN MATCHED AND s.n IS NULL THEN DELETE WHEN MATCHED THEN UPDATE SET n = mi.n + s.n, t = s.t WHEN NOT MATCHED AND s.id = 1 THEN INSERT (user_id, n, t) VALUES (s.user_id, s.n, s.t)

SELECT * FROM mi ORDER BY user_id

MERGE INTO mi u USING mi_kind k ON u.n = k.n WHEN MATCHED THEN UPDATE SET t = k.title

SELECT * FROM mi ORDER BY user_id

MERGE INTO mi USING mi_new s ON mi.user_id = s.user_id WHEN MATCHED THEN UPDATE SET n = 0

MERGE INTO mi USING (VALUES (1, 100, 'upd'), (20, 200, 'ins'), (21, 210, NULL), (22, 220, 'ins')) AS s (id, n, t) ON s.id = mi.user_id WHEN MATCHED THEN UPDATE SET n = s.n, t = s.t WHEN NOT MATCHED THEN INSERT VALUES (s.id, s.n, s.t)

SELECT * FROM mi ORDER BY user_id

-- params: 20 | 5 | abc
MERGE INTO mi USING (VALUES ($1::bigint, $2::int), (30, 7), (31, 8)) AS s (id, n) ON s.id = mi.user_id WHEN MATCHED THEN UPDATE SET n = s.n, t = $3 WHEN NOT MATCHED THEN INSERT (user_id, t) VALUES (s.id, $3)

-- params: 21 | 5 | 40
MERGE INTO mi u USING (SELECT $1::int + g AS id, $2::int AS n FROM generate_series(0, 3) g) s ON u.user_id = s.id AND s.n < $3 WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT (n, user_id) VALUES (s.n, s.id)

SELECT * FROM mi ORDER BY user_id

MERGE INTO mi u USING (SELECT n AS id, count(*) AS many, max(t) AS t FROM mi_new GROUP BY n) s ON u.user_id = s.id WHEN MATCHED THEN UPDATE SET n = many WHEN NOT MATCHED AND s.id IS NOT NULL THEN INSERT VALUES (s.id, many, s.t)

SELECT * FROM mi ORDER BY user_id

MERGE INTO mi u USING mi_kind ON u.user_id = mi_kind.n WHEN MATCHED AND u.t < mi_kind.title THEN UPDATE SET t = title WHEN NOT MATCHED THEN INSERT (user_id) VALUES (mi_kind.n)

SELECT * FROM mi WHERE user_id < 4 ORDER BY user_id

MERGE INTO mi u USING (SELECT t, n FROM mi WHERE user_id < 10) s ON u.user_id = s.n AND u.t > s.t WHEN MATCHED THEN UPDATE SET n = 77 WHEN NOT MATCHED THEN DO NOTHING

MERGE INTO mi USING (VALUES (NULL, 1), (60, 2)) AS s (id, n) ON s.id = mi.user_id WHEN NOT MATCHED THEN INSERT (user_id, n) VALUES (s.id, s.n)

MERGE INTO mi USING (VALUES (60, 1), (60, 2), (61, 2)) AS s (id, n) ON s.id = mi.user_id WHEN NOT MATCHED THEN INSERT (user_id, n) VALUES (s.id, s.n)

MERGE INTO mi USING (VALUES (1, 1), (1, 2), (2, 2)) AS s (id, n) ON s.id = mi.user_id WHEN MATCHED THEN UPDATE SET n = s.n

-- expect: refused
-- from: 15
MERGE INTO mi USING (SELECT 100.4 + g AS id FROM generate_series(0, 3) g) s ON s.id = mi.user_id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT (user_id) VALUES (s.id)

-- from: 15
MERGE INTO mi USING (VALUES (3, 1), (4, 2)) AS s (id, n) ON s.id = mi.user_id WHEN MATCHED THEN UPDATE SET user_id = s.id, n = s.n

-- expect: refused
-- from: 15
MERGE INTO mi USING (VALUES (3, 1), (4, 2)) AS s (id, n) ON s.id = mi.user_id WHEN MATCHED THEN UPDATE SET user_id = s.n + 1000

-- from: 15
MERGE INTO mi USING mi_new s ON mi.user_id = s.user_id WHEN NOT MATCHED THEN INSERT (user_id) VALUES (s.user_id + 100)

-- expect: refused
-- from: 15
MERGE INTO mi u USING mi_kind s ON u.user_id = s.n AND s.ctid IS NOT NULL WHEN MATCHED THEN DO NOTHING WHEN NOT MATCHED THEN INSERT (user_id) VALUES (s.n)

-- from: 15
MERGE INTO mi u USING mi_new s ON u.n = s.n WHEN MATCHED THEN DELETE

BEGIN

MERGE INTO mi USING (VALUES (70, 1), (71, 2), (1, 3)) AS s (id, n) ON s.id = mi.user_id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT (user_id, n) VALUES (s.id, s.n)

SELECT count(*), sum(n) FROM mi

ROLLBACK

SELECT * FROM mi ORDER BY user_id

DROP TABLE mi, mi_new, mi_kind
