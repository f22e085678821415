--- Batches and duplicates by ctid, and the names of partitions. All shards have the same ctids.

CREATE TABLE sy_logs (user_id int, age int)

INSERT INTO sy_logs SELECT nullif(g % 9, 0), g FROM generate_series(1, 60) g

DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM sy_logs WHERE age > 20 ORDER BY age LIMIT 10) RETURNING *

-- params: 20 | 3
DELETE FROM sy_logs l WHERE l.ctid = ANY (ARRAY(SELECT ctid FROM sy_logs WHERE age > $1 ORDER BY age LIMIT $2)) AND age <> 32

WITH old AS (SELECT ctid FROM sy_logs WHERE age > 20 ORDER BY age LIMIT 5 FOR UPDATE SKIP LOCKED) DELETE FROM sy_logs USING old WHERE sy_logs.ctid = old.ctid

WITH b AS (SELECT ctid AS at FROM sy_logs ORDER BY age LIMIT 3) UPDATE sy_logs SET age = -age WHERE ctid IN (SELECT at FROM b)

UPDATE sy_logs l SET age = b.age + 100 FROM (SELECT age, x.ctid AS at FROM sy_logs x ORDER BY age DESC LIMIT 4) b WHERE b.at = l.ctid RETURNING l.*

UPDATE sy_logs SET age = 0 WHERE ctid = (SELECT ctid FROM sy_logs ORDER BY age LIMIT 1 FOR UPDATE)

DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM sy_logs WHERE user_id = 4 ORDER BY age LIMIT 1)

DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM sy_logs WHERE user_id IS NULL ORDER BY age LIMIT 1)

DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM sy_logs WHERE user_id IN (1, 2, 6) ORDER BY age LIMIT 2)

WITH gone AS (DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM sy_logs ORDER BY age LIMIT 2) RETURNING age) SELECT sum(age) FROM gone

INSERT INTO sy_logs SELECT * FROM sy_logs

DELETE FROM sy_logs a USING sy_logs b WHERE a.user_id = b.user_id AND a.age = b.age AND a.age < 15 AND a.ctid < b.ctid

DELETE FROM sy_logs a WHERE age < 45 AND EXISTS (SELECT FROM sy_logs b WHERE a.user_id = b.user_id AND a.age = b.age AND a.ctid > b.ctid)

DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM (SELECT ctid, row_number() OVER (PARTITION BY user_id, age) AS n FROM sy_logs WHERE age < 52) d WHERE n > 1)

DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM (SELECT ctid, row_number() OVER (PARTITION BY age) AS n FROM sy_logs) d WHERE n > 1)

SELECT * FROM sy_logs

-- expect: refused
DELETE FROM sy_logs a USING sy_logs b WHERE a.age = b.age AND a.ctid < b.ctid

-- expect: refused
DELETE FROM sy_logs WHERE ctid NOT IN (SELECT min(ctid) FROM sy_logs GROUP BY user_id, age)

-- expect: refused
DELETE FROM sy_logs WHERE ctid IN (SELECT ctid AS at FROM sy_logs ORDER BY at LIMIT 2)

-- expect: refused
DELETE FROM sy_logs WHERE ctid IN (SELECT a.ctid FROM sy_logs a JOIN sy_logs b ON a.age = b.user_id LIMIT 2)

-- expect: refused
DELETE FROM sy_logs l USING (SELECT ctid FROM sy_logs LIMIT 2) b WHERE l.ctid = b.ctid RETURNING *

DELETE FROM sy_logs WHERE ctid IN (SELECT ctid FROM sy_logs LIMIT 7)

CREATE TABLE sy_parts (user_id int, age int) PARTITION BY RANGE (age)

CREATE TABLE sy_young PARTITION OF sy_parts FOR VALUES FROM (0) TO (5)

CREATE TABLE sy_old PARTITION OF sy_parts DEFAULT

INSERT INTO sy_parts SELECT g, g FROM generate_series(1, 12) g

SELECT tableoid::regclass::text, count(*) FROM sy_parts GROUP BY 1

SELECT tableoid::regclass::text AS part, array_agg(age ORDER BY age) FROM sy_parts GROUP BY tableoid::regclass ORDER BY 1

-- protocol: simple
SELECT tableoid::regclass, count(*) FROM sy_parts GROUP BY 1 ORDER BY 1

-- protocol: simple
SELECT tableoid::regclass, * FROM sy_parts ORDER BY 1, 2

DELETE FROM sy_parts WHERE tableoid::regclass::text = 'sy_young' RETURNING tableoid::regclass::text, age

-- expect: refused
SELECT count(*) FROM sy_parts GROUP BY tableoid

-- expect: refused
DELETE FROM sy_parts WHERE ctid IN (SELECT ctid FROM sy_parts LIMIT 2)

DROP TABLE sy_logs, sy_parts
