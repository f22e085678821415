--- Permanent tables that take their columns or rows from temporary ones.

CREATE TEMP TABLE ft_stage (user_id int NOT NULL, "the name" varchar(5) COLLATE "C", price numeric(6, 2) DEFAULT 1, tags text[])

INSERT INTO ft_stage SELECT g, 'n' || g, g, '{a}' FROM generate_series(1, 8) g

-- params: 2
CREATE TABLE ft_kept WITH (fillfactor = 70) AS SELECT * FROM ft_stage WHERE user_id > $1

CREATE TABLE IF NOT EXISTS ft_kept AS SELECT * FROM ft_stage

CREATE TABLE ft_kept AS SELECT * FROM ft_stage

CREATE TABLE ft_none (n) AS SELECT price FROM ft_stage WITH NO DATA

INSERT INTO ft_none SELECT price FROM ft_stage

BEGIN

SELECT s.price, k.tags INTO ft_joined FROM ft_stage s LEFT JOIN ft_kept k USING (user_id)

CREATE TABLE ft_alike (id serial PRIMARY KEY, LIKE ft_stage, note text DEFAULT 'x')

INSERT INTO ft_alike (user_id) SELECT user_id FROM ft_stage ORDER BY 1

COMMIT

SELECT attrelid::regclass::text, attnum, attname, format_type(atttypid, atttypmod), attnotnull, atthasdef, attcollation FROM pg_attribute
  WHERE attrelid IN ('ft_kept'::regclass, 'ft_none'::regclass, 'ft_joined'::regclass, 'ft_alike'::regclass) AND attnum > 0

SELECT * FROM ft_kept FULL JOIN ft_alike USING (user_id)

SELECT * FROM ft_joined FULL JOIN ft_none ON n = price

-- expect: refused
CREATE TABLE ft_all (LIKE ft_stage INCLUDING ALL)

-- expect: refused
CREATE TABLE ft_rows AS SELECT s FROM ft_stage s

DROP TABLE ft_stage

DROP TABLE ft_kept, ft_none, ft_joined, ft_alike
