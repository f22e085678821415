--- COPY (query) TO STDOUT of queries that need several shards: PostgreSQL writes the data, so that all options are its own.

DROP TABLE IF EXISTS cq, cq_ref CASCADE

CREATE TABLE cq (user_id bigint PRIMARY KEY, grp int, n numeric, name text, at timestamptz, tags text[], ok boolean)

CREATE TABLE cq_ref (grp int PRIMARY KEY, label text)

INSERT INTO cq VALUES (1, 1, 1.50, 'plain', '2024-01-01 00:00+00', '{a,"b c"}', true), (2, 1, NULL, 'tab	and \ backslash', NULL, '{}', false), (3, 2, -7, 'quote '' and " double', 'infinity', '{NULL,"NULL",""}', NULL),
(4, 2, 100, NULL, '2024-02-03 10:00+00', NULL, true), (5, NULL, 0, '', '1999-01-01 00:00+00', '{"{x}"}', true), (6, 3, 3.333333333333333333, 'ü 日本 🐘, comma; semi|pipe', NULL, '{"a\\b"}', true), (7, 3, 'NaN', E'line\nbreak\rreturn', NULL, NULL, NULL), (8, 3, 8, '\.', NULL, NULL, NULL), (9, 1, 9, 'NULL', NULL, NULL, NULL)

INSERT INTO cq_ref VALUES (1, 'one'), (2, 'two')

COPY (SELECT count(*), sum(user_id) FROM cq) TO STDOUT

COPY (SELECT * FROM cq) TO STDOUT

COPY (SELECT * FROM cq WHERE user_id IN (1, 2, 3)) TO STDOUT (FORMAT csv, HEADER)

COPY (SELECT * FROM cq ORDER BY user_id) TO STDOUT

COPY (SELECT * FROM cq ORDER BY user_id) TO STDOUT (FORMAT csv)

COPY (SELECT * FROM cq ORDER BY user_id) TO STDOUT (FORMAT csv, HEADER, DELIMITER ';', QUOTE '''', ESCAPE '\', NULL 'nil', FORCE_QUOTE (name, ok))

COPY (SELECT name FROM cq ORDER BY user_id) TO STDOUT (FORMAT csv, FORCE_QUOTE *)

COPY (SELECT name FROM cq ORDER BY user_id) TO STDOUT (DELIMITER '|', NULL '')

COPY (SELECT * FROM cq ORDER BY user_id) TO STDOUT (FORMAT binary)

COPY (SELECT * FROM cq WHERE false ORDER BY user_id) TO STDOUT (FORMAT binary)

COPY (SELECT user_id, name FROM cq WHERE false ORDER BY user_id) TO STDOUT (FORMAT csv, HEADER)

COPY (SELECT user_id, name FROM cq WHERE false) TO STDOUT (FORMAT csv, HEADER)

COPY (SELECT grp, count(*), count(*) + 1, max(name) AS "Most of all", 'x' FROM cq GROUP BY grp ORDER BY grp) TO STDOUT WITH CSV HEADER

COPY (SELECT r.label, sum(c.n) FROM cq c JOIN cq_ref r USING (grp) GROUP BY r.label ORDER BY r.label) TO STDOUT

COPY (SELECT grp FROM cq UNION SELECT grp FROM cq_ref ORDER BY 1 DESC) TO STDOUT (HEADER, FORMAT csv)

COPY (WITH m AS (SELECT max(n) AS m FROM cq WHERE n <> 'NaN') SELECT user_id FROM cq, m WHERE n = m) TO STDOUT

COPY (SELECT a.user_id, b.user_id FROM cq a JOIN cq b ON b.grp = a.grp AND b.user_id > a.user_id ORDER BY 1, 2) TO STDOUT (FORMAT csv, HEADER)

COPY (SELECT row_number() OVER (ORDER BY user_id DESC), user_id FROM cq ORDER BY 1) TO STDOUT

COPY (SELECT name FROM cq ORDER BY user_id LIMIT 2 OFFSET 1) TO STDOUT

COPY (VALUES (1, (SELECT count(*) FROM cq))) TO STDOUT

COPY (SELECT nothing FROM cq ORDER BY 1) TO STDOUT

COPY (SELECT count(*) FROM cq_none) TO STDOUT

COPY (SELECT 1 / (count(*) - 9) FROM cq) TO STDOUT

COPY (SELECT count(*) FROM cq) TO STDOUT (FORMAT csv, DELIMITER 'ab')

COPY (SELECT count(*) FROM cq) TO STDOUT (FORMAT text, FORCE_QUOTE *)

COPY (SELECT count(*) AS n FROM cq) TO STDOUT (FORMAT csv, FORCE_QUOTE (m))

COPY (SELECT count(*) FROM cq) TO STDOUT (FORMAT nothing)

-- protocol: simple
COPY (SELECT count(*) FROM cq GROUP BY) TO STDOUT

BEGIN

INSERT INTO cq (user_id, name) VALUES (10, 'ten'), (11, 'eleven')

COPY (SELECT count(*), max(user_id) FROM cq) TO STDOUT

COPY (SELECT name FROM cq WHERE user_id > 9) TO STDOUT

SAVEPOINT s

COPY (SELECT 1 / 0 FROM cq ORDER BY 1) TO STDOUT

ROLLBACK TO s

COPY (SELECT count(*) FROM cq) TO STDOUT

ROLLBACK

SELECT 1; COPY (SELECT count(*) FROM cq) TO STDOUT; SELECT 2

COPY (SELECT max(at), min(at) FROM cq) TO STDOUT

COPY (SELECT user_id FROM cq FOR UPDATE) TO STDOUT

DROP TABLE cq, cq_ref
