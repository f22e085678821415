--- COPY into tables whose defaults compute with numbers of a sequence.

CREATE SEQUENCE cc_seq

CREATE FUNCTION cc_code() RETURNS text LANGUAGE sql AS $$ SELECT 'C-' || nextval('cc_seq') $$

CREATE TABLE cc_rows (id bigserial, user_id bigint, half int DEFAULT nextval('cc_seq') / 2.0, code text UNIQUE DEFAULT cc_code(), odd text DEFAULT nullif(nextval('cc_seq') % 2, 0) || E'",\t\n\\ü', note text)

COPY cc_rows (user_id, note) FROM STDIN
-- data:
1	a
2	b
3	\N

BEGIN

COPY cc_rows (user_id) FROM STDIN WITH (FORMAT csv, HEADER)
-- data:
user_id
4
5

COMMIT

SELECT currval('cc_seq')

SELECT * FROM cc_rows ORDER BY id

COPY cc_rows (user_id) FROM STDIN
-- data:
6
seven

--- The default is that of the shard key, and of a reference table.

CREATE TABLE cc_keys (user_id bigint DEFAULT nextval('cc_seq') * 7, n int)

SELECT setval('cc_seq', 100)

COPY cc_keys (n) FROM STDIN
-- data:
1
2
3
4

SELECT n FROM cc_keys WHERE user_id IN (707, 714, 721, 728) ORDER BY n

CREATE TABLE cc_kinds (code text DEFAULT cc_code(), n int)

COPY cc_kinds (n) FROM STDIN
-- data:
1
2

SELECT code, k.n, count(*) FROM cc_kinds k, cc_keys GROUP BY 1, 2 ORDER BY 1

DROP TABLE cc_rows, cc_keys, cc_kinds

DROP FUNCTION cc_code

DROP SEQUENCE cc_seq
