--- Defaults and calls that need the first shard or the proxy.

CREATE TABLE dc_bills (user_id int, id serial, code text DEFAULT 'B-' || currval('dc_bills_id_seq'))

INSERT INTO dc_bills (user_id) VALUES (1) RETURNING *

INSERT INTO dc_bills (user_id) VALUES (2), (3), (6)

INSERT INTO dc_bills (user_id) SELECT generate_series(7, 10)

INSERT INTO dc_bills (user_id, id) VALUES (12, DEFAULT), (13, 100), (14, DEFAULT)

COPY dc_bills (user_id) FROM STDIN
-- data:
15
16

SELECT * FROM dc_bills

-- expect: refused
INSERT INTO dc_bills (user_id, id) VALUES (1, nextval('dc_bills_id_seq')), (2, nextval('dc_bills_id_seq')) RETURNING *

-- expect: refused
INSERT INTO dc_bills (user_id, id) SELECT g, nextval('dc_bills_id_seq') FROM generate_series(1, 2) g RETURNING *

CREATE TABLE dc_kinds (id serial PRIMARY KEY, name text, twin bigint DEFAULT lastval())

INSERT INTO dc_kinds (name) VALUES ('a'), ('b') RETURNING *

SELECT pg_notify('dc', code) FROM dc_bills WHERE user_id = 6

SELECT id, pg_notify('dc', code) FROM dc_bills WHERE user_id > 6 ORDER BY id LIMIT 2

SELECT pg_try_advisory_xact_lock(id) FROM dc_bills WHERE user_id = 6

SELECT x.* FROM dc_bills b, LATERAL (SELECT b.* FROM dc_bills LIMIT 1) x WHERE b.user_id > 6

-- expect: refused
WITH RECURSIVE walk (n, path) AS (SELECT id, ARRAY[ROW(id, code)] FROM dc_bills WHERE id = 7
  UNION ALL SELECT id, path || ROW(id, code) FROM dc_bills, walk WHERE id = n + 1) SELECT * FROM walk

CREATE FUNCTION dc_number() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.id := nextval('dc_bills_id_seq'); RETURN NEW; END $$

CREATE TRIGGER number BEFORE INSERT ON dc_bills FOR EACH ROW EXECUTE FUNCTION dc_number()

-- expect: refused
INSERT INTO dc_bills VALUES (1, NULL, 'by trigger')

CREATE TABLE dc_people (user_id uuid PRIMARY KEY DEFAULT gen_random_uuid(), name text)

COPY dc_people (name) FROM STDIN
-- data:
ann
bob
cy

ALTER TABLE dc_people ALTER user_id SET DEFAULT md5(random()::text)::uuid

COPY dc_people (name) FROM STDIN (FORMAT csv)
-- data:
di
ed

SELECT name FROM dc_people

DROP TABLE dc_bills, dc_kinds, dc_people

DROP FUNCTION dc_number
