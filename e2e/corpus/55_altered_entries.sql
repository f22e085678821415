--- Entries of unique values follow ALTER TABLE.

DROP TABLE IF EXISTS ae_users, ae_parts, ae_posts, ae_topics CASCADE

--- New values in a column of the same type

CREATE TABLE ae_users (user_id bigint PRIMARY KEY, email text UNIQUE, name text, active boolean DEFAULT true)

CREATE UNIQUE INDEX ae_names ON ae_users (lower(name)) WHERE active

INSERT INTO ae_users SELECT g, 'A' || g || '@X', 'N' || g, g > 3 FROM generate_series(2, 9) g

ALTER TABLE ae_users ALTER email TYPE text USING lower(email)

SELECT * FROM ae_users WHERE email = 'a5@x'

SELECT * FROM ae_users WHERE email IN ('A6@X', 'a7@x')

INSERT INTO ae_users (user_id, email) VALUES (1, 'a5@x')

INSERT INTO ae_users (user_id, email) VALUES (1, 'a6@x')

INSERT INTO ae_users (user_id, email) VALUES (1, 'A5@X') ON CONFLICT (email) DO NOTHING

ALTER TABLE ae_users ALTER email TYPE text USING 'same'

SELECT * FROM ae_users WHERE email = 'a5@x'

--- The same for a column that decides which rows an index has

INSERT INTO ae_users VALUES (10, 'a10@x', 'n2')

DELETE FROM ae_users WHERE user_id = 10

ALTER TABLE ae_users ALTER active TYPE boolean USING NOT active

INSERT INTO ae_users VALUES (10, 'a10@x', 'n2')

INSERT INTO ae_users VALUES (10, 'a10@x', 'n3')

INSERT INTO ae_users VALUES (10, 'a10@x', 'n5')

--- An index with an expression or a condition does not depend on other columns

CREATE TABLE ae_rows (user_id bigint, name text, spare int, gone int)

CREATE UNIQUE INDEX ae_rows_name ON ae_rows (lower(name)) WHERE name <> ''

INSERT INTO ae_rows SELECT g, 'N' || g, g, g FROM generate_series(1, 8) g

UPDATE ae_rows SET name = name || 'x'

ALTER TABLE ae_rows DROP gone, ALTER spare TYPE text USING 's' || spare

UPDATE ae_rows SET name = 'n9' WHERE user_id = 2

INSERT INTO ae_rows VALUES (1, 'N9')

INSERT INTO ae_rows VALUES (3, 'N9')

INSERT INTO ae_rows VALUES (1, 'n2x')

SELECT * FROM ae_rows

DROP TABLE ae_rows

--- Within a transaction

BEGIN

ALTER TABLE ae_users ALTER email TYPE text USING 'x' || email, ALTER name TYPE text USING name || 'x'

SELECT user_id FROM ae_users WHERE email = 'xa7@x'

SAVEPOINT s

INSERT INTO ae_users VALUES (11, 'xa7@x')

ROLLBACK TO s

INSERT INTO ae_users VALUES (11, 'a7@x', 'n5')

ROLLBACK

SELECT user_id FROM ae_users WHERE email = 'a7@x'

INSERT INTO ae_users VALUES (11, 'a7@x')

--- Partitions

CREATE TABLE ae_parts (user_id bigint, day int, code text, UNIQUE (day, code)) PARTITION BY LIST (day)

CREATE TABLE ae_parts_1 PARTITION OF ae_parts FOR VALUES IN (1)

CREATE TABLE ae_parts_2 PARTITION OF ae_parts FOR VALUES IN (2)

INSERT INTO ae_parts SELECT g, g % 2 + 1, 'C' || g FROM generate_series(2, 9) g

ALTER TABLE ae_parts ALTER code TYPE text USING lower(code)

INSERT INTO ae_parts VALUES (1, 2, 'c5')

INSERT INTO ae_parts VALUES (1, 1, 'c8')

INSERT INTO ae_parts VALUES (1, 1, 'C8')

--- A generated column

ALTER TABLE ae_users ADD code text GENERATED ALWAYS AS (email || '1') STORED UNIQUE

-- from: 17
ALTER TABLE ae_users ALTER code SET EXPRESSION AS (email || '2')

-- from: 17
SELECT user_id FROM ae_users WHERE code = 'a7@x2'

-- from: 17
INSERT INTO ae_users (user_id, email) VALUES (12, 'a7@x')

--- Without triggers

CREATE FUNCTION ae_named() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.name := 'by trigger ' || NEW.user_id; RETURN NEW; END $$

CREATE TRIGGER ae_named BEFORE INSERT ON ae_users FOR EACH ROW EXECUTE FUNCTION ae_named()

ALTER TABLE ae_users DISABLE TRIGGER USER

INSERT INTO ae_users (user_id, email) SELECT g, 'e' || g FROM generate_series(20, 27) g

INSERT INTO ae_users (user_id, email) VALUES (28, 'e21')

BEGIN

ALTER TABLE ae_users ENABLE TRIGGER USER, DISABLE TRIGGER ALL

INSERT INTO ae_users (user_id, email) VALUES (28, 'e28')

ALTER TABLE ae_users ENABLE TRIGGER ALL

COMMIT

SELECT user_id, name FROM ae_users WHERE email IN ('e22', 'e28')

INSERT INTO ae_users (user_id, email) VALUES (29, 'e28')

INSERT INTO ae_users (user_id, email) VALUES (29, 'e29') RETURNING name

ALTER TABLE ae_parts DISABLE TRIGGER USER

INSERT INTO ae_parts SELECT g, g % 2 + 1, 'd' || g FROM generate_series(2, 9) g

INSERT INTO ae_parts VALUES (1, 2, 'd5')

--- Foreign keys to rows of other shards

CREATE TABLE ae_topics (id bigint PRIMARY KEY, user_id bigint)

CREATE TABLE ae_posts (id bigint, user_id bigint, topic_id bigint CONSTRAINT ae_fk REFERENCES ae_topics)

INSERT INTO ae_topics VALUES (1, 2)

ALTER TABLE ae_posts DISABLE TRIGGER USER

INSERT INTO ae_posts VALUES (1, 1, 1), (2, 2, 1), (3, 3, 1), (4, 4, 1)

INSERT INTO ae_posts VALUES (1, 1, 2)

ALTER TABLE ae_posts ALTER CONSTRAINT ae_fk DEFERRABLE INITIALLY DEFERRED

SELECT condeferrable, condeferred, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'ae_fk'

BEGIN

INSERT INTO ae_posts VALUES (1, 1, 2), (2, 2, 2), (3, 3, 2), (4, 4, 2)

INSERT INTO ae_topics VALUES (2, 2)

COMMIT

INSERT INTO ae_posts VALUES (1, 1, 3)

ALTER TABLE ae_posts ALTER CONSTRAINT ae_fk DEFERRABLE

SELECT condeferrable, condeferred, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'ae_fk'

BEGIN

SET CONSTRAINTS ae_fk DEFERRED

INSERT INTO ae_posts VALUES (1, 1, 3), (2, 2, 3), (3, 3, 3), (4, 4, 3)

INSERT INTO ae_topics VALUES (3, 1)

COMMIT

BEGIN

INSERT INTO ae_posts VALUES (1, 1, 4)

ROLLBACK

ALTER TABLE ae_posts ALTER CONSTRAINT ae_fk NOT DEFERRABLE

SELECT condeferrable, condeferred, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'ae_fk'

INSERT INTO ae_posts VALUES (1, 1, 3), (2, 2, 3), (3, 3, 3), (4, 4, 3)

BEGIN

SET CONSTRAINTS ALL DEFERRED

INSERT INTO ae_posts VALUES (1, 1, 4)

ROLLBACK

DROP TABLE ae_users, ae_parts, ae_posts, ae_topics

DROP FUNCTION ae_named
