--- MERGE whose join has neither the shard key nor a global index.

CREATE TABLE ma_orders (id int, user_id int, total int)

INSERT INTO ma_orders SELECT g, nullif(g, 5), g % 3 FROM generate_series(1, 9) g

CREATE TEMP TABLE ma_fresh AS SELECT g AS id, nullif(g, 5) AS user_id, g % 4 AS total FROM generate_series(4, 14) g

-- from: 15
MERGE INTO ma_orders o USING ma_fresh f ON o.id = f.id
  WHEN MATCHED THEN UPDATE SET id = f.id, user_id = f.user_id, total = f.total WHEN NOT MATCHED THEN INSERT VALUES (f.id, f.user_id, f.total)

-- from: 15
MERGE INTO ma_orders o USING ma_fresh f ON false WHEN NOT MATCHED AND id < 7 THEN INSERT VALUES (id + 20, user_id, total)

-- from: 15
-- params: 10 | 7
MERGE INTO ma_orders USING (VALUES (1), (2), (0), (40), (41), (41), (42)) s (n) ON total = n AND n > 0
  WHEN MATCHED AND id > 9 THEN DELETE WHEN MATCHED THEN UPDATE SET total = total + $1
  WHEN NOT MATCHED AND n = 0 THEN DO NOTHING WHEN NOT MATCHED AND n = 40 THEN INSERT (id) VALUES (n) WHEN NOT MATCHED THEN INSERT VALUES (n, 1000 / n + $2)

-- from: 15
MERGE INTO ma_orders o USING ma_fresh f ON o.total = f.total WHEN MATCHED THEN UPDATE SET id = 0

-- from: 15
MERGE INTO ma_orders o USING ma_orders s ON o.id = s.id + 1 AND s.id < 9 WHEN MATCHED THEN UPDATE SET total = s.total

-- from: 15
MERGE INTO ma_orders o USING ma_fresh f ON o.user_id = 4 AND o.id = f.id WHEN MATCHED THEN DELETE WHEN NOT MATCHED THEN INSERT VALUES (f.id + 50, f.user_id)

-- from: 15
MERGE INTO ma_orders USING jsonb_array_elements('[{"u": 1}, {"u": 70}, {"u": 71}, {}]') e ON user_id = (e ->> 'u')::int
  WHEN MATCHED THEN UPDATE SET total = length(value::text) WHEN NOT MATCHED THEN INSERT VALUES (70, (e ->> 'u')::int)

-- from: 15
-- expect: refused
MERGE INTO ma_orders o USING ma_fresh f ON o.id = f.id WHEN MATCHED THEN UPDATE SET user_id = f.total

-- from: 15
-- expect: refused
MERGE INTO ma_orders o USING ma_fresh f ON o.id = f.id WHEN NOT MATCHED THEN INSERT VALUES (f.id, random() * 100)

SELECT * FROM ma_orders

SELECT * FROM ma_orders WHERE user_id IS NULL

CREATE TABLE ma_carts (id int PRIMARY KEY, user_id int NOT NULL)

CREATE TABLE ma_lines (id serial PRIMARY KEY, cart_id int NOT NULL REFERENCES ma_carts, code int, n int)

-- from: 15
MERGE INTO ma_carts c USING ma_fresh f ON c.id + 0 = f.id WHEN NOT MATCHED AND user_id > 0 THEN INSERT VALUES (id, user_id)

INSERT INTO ma_lines (cart_id, code) SELECT id, id + 1 FROM ma_carts WHERE id < 10

-- from: 15
MERGE INTO ma_lines l USING ma_carts c ON l.code = c.id WHEN MATCHED THEN UPDATE SET n = c.id WHEN NOT MATCHED THEN INSERT (cart_id, code) VALUES (c.id, 0)

-- from: 15
MERGE INTO ma_lines l USING ma_fresh f ON l.code = f.id WHEN MATCHED AND f.id > 8 THEN DELETE

SELECT user_id, code, n FROM ma_lines l JOIN ma_carts c ON c.id = l.cart_id

CREATE TABLE ma_plans (id int PRIMARY KEY, price int)

CREATE FUNCTION ma_keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$

CREATE TRIGGER keep BEFORE UPDATE ON ma_plans FOR EACH ROW EXECUTE FUNCTION ma_keep()

-- from: 15
MERGE INTO ma_plans p USING ma_fresh f ON p.id = f.id WHEN NOT MATCHED THEN INSERT VALUES (f.id, f.total)

-- from: 15
-- expect: refused
MERGE INTO ma_plans p USING (VALUES (4)) s (id) ON p.id = s.id WHEN MATCHED THEN UPDATE SET price = 0

DROP TABLE ma_fresh

DROP TABLE ma_orders, ma_lines, ma_carts, ma_plans

DROP FUNCTION ma_keep

CREATE TABLE ma_mails (user_id int, mail text UNIQUE)

INSERT INTO ma_mails SELECT g, 'm' || g FROM generate_series(1, 8) g

-- from: 15
-- expect: refused
MERGE INTO ma_mails m USING (VALUES ('m1'), ('m3'), ('m4'), ('m5')) s (mail) ON m.mail = s.mail WHEN MATCHED THEN UPDATE SET user_id = 2 WHEN NOT MATCHED THEN INSERT VALUES (2, s.mail)
