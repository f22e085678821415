--- Functions that read tables by themselves, in places where no statement of the client names these tables.

CREATE TABLE sf_users (user_id bigint PRIMARY KEY, email text)

INSERT INTO sf_users SELECT g, 'u' || g FROM generate_series(1, 12) g

CREATE TABLE sf_kinds (id int, name text)

INSERT INTO sf_kinds VALUES (1, 'one'), (2, 'two')

--- Defaults of arguments: numbers are those of one sequence, and copies do not differ.

CREATE TABLE sf_posts (id bigserial, user_id bigint, title text, at timestamptz)

CREATE FUNCTION sf_post(u bigint, t text, i bigint DEFAULT nextval('sf_posts_id_seq'), a timestamptz DEFAULT now()) RETURNS bigint LANGUAGE sql AS 'INSERT INTO sf_posts (id, user_id, title, at) VALUES (i, u, t, a) RETURNING id'

SELECT sf_post(1, 'a')

SELECT sf_post(2, 'a')

SELECT sf_post(t => 'a', u => 3)

SELECT sf_post(4, 'given', 100)

SELECT sf_post(5, 'a')

INSERT INTO sf_posts (user_id) VALUES (9) RETURNING id

SELECT id, user_id, title FROM sf_posts ORDER BY id

CREATE FUNCTION sf_kind(t text, i int DEFAULT 3, a timestamptz DEFAULT now()) RETURNS void LANGUAGE sql AS 'INSERT INTO sf_kinds (id, name) VALUES (i, t || a)'

SELECT sf_kind('x')

CREATE FUNCTION sf_next(i bigint DEFAULT nextval('sf_posts_id_seq')) RETURNS bigint LANGUAGE sql IMMUTABLE AS 'SELECT i'

SELECT sf_next() > 1, sf_next(7)

CREATE FUNCTION sf_plain(u bigint, low bigint DEFAULT 0, name text DEFAULT upper('x')) RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM sf_posts WHERE user_id = u AND id > low'

SELECT user_id, sf_plain(user_id) FROM sf_users

DROP FUNCTION sf_post, sf_kind, sf_next, sf_plain

DROP TABLE sf_posts

--- ALTER TABLE stores what a function finds.

CREATE FUNCTION sf_user_of(e text) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT user_id FROM sf_users WHERE email = e'

CREATE FUNCTION sf_email(u bigint) RETURNS text LANGUAGE sql STABLE AS 'SELECT email FROM sf_users WHERE user_id = u'

CREATE FUNCTION sf_kind_of(n text) RETURNS int LANGUAGE sql STABLE AS 'SELECT id FROM sf_kinds WHERE name = n'

CREATE FUNCTION sf_total() RETURNS bigint LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN (SELECT count(*) FROM sf_users); END $$

CREATE TABLE sf_comments (user_id bigint, author text, kind text, text text)

INSERT INTO sf_comments SELECT g, 'u' || (13 - g), 'two', 'x' FROM generate_series(1, 12) g

-- expect: refused
ALTER TABLE sf_comments ALTER author TYPE bigint USING sf_user_of(author)

-- expect: refused
ALTER TABLE sf_comments ADD COLUMN total bigint DEFAULT sf_total()

-- expect: refused
ALTER TABLE sf_kinds ADD COLUMN total bigint DEFAULT sf_total()

-- expect: refused
ALTER TABLE sf_comments ADD CHECK (user_id <= sf_total())

ALTER TABLE sf_comments ALTER kind SET DEFAULT sf_total()

-- expect: refused
INSERT INTO sf_comments (user_id) VALUES (20)

ALTER TABLE sf_comments ALTER kind DROP DEFAULT

ALTER TABLE sf_comments ALTER kind TYPE int USING sf_kind_of(kind), ALTER text TYPE text USING sf_email(user_id), ADD COLUMN no int DEFAULT sf_kind_of('one')

SELECT * FROM sf_comments

DROP TABLE sf_comments

--- A default that looks for a free value in its own table.

CREATE TABLE sf_links (user_id bigint, code text UNIQUE)

CREATE FUNCTION sf_code() RETURNS text LANGUAGE plpgsql AS $$ DECLARE c text; BEGIN LOOP c := md5(random()::text); EXIT WHEN NOT EXISTS (SELECT FROM sf_links WHERE code = c); END LOOP; RETURN c; END $$

ALTER TABLE sf_links ALTER code SET DEFAULT sf_code()

INSERT INTO sf_links SELECT g FROM generate_series(1, 9) g

INSERT INTO sf_links VALUES (10), (11)

SELECT count(DISTINCT code) FROM sf_links

CREATE FUNCTION sf_code_taken(c text) RETURNS boolean LANGUAGE sql AS 'SELECT EXISTS (SELECT FROM sf_links WHERE code = c)'

CREATE OR REPLACE FUNCTION sf_code() RETURNS text LANGUAGE plpgsql AS $$ DECLARE c text := md5(random()::text); BEGIN IF sf_code_taken(c) THEN RETURN sf_code(); END IF; RETURN c; END $$

INSERT INTO sf_links VALUES (12), (13)

CREATE FUNCTION sf_next_code() RETURNS text LANGUAGE sql AS 'SELECT max(code) || 1 FROM sf_links'

ALTER TABLE sf_links ALTER code SET DEFAULT sf_next_code()

-- expect: refused
INSERT INTO sf_links VALUES (14)

DROP TABLE sf_links

DROP FUNCTION sf_code, sf_code_taken, sf_next_code

--- Defaults, CHECKs and generated columns are computed on the shard of the row, also after their function was replaced.

CREATE FUNCTION sf_limit() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT 100::bigint'

CREATE FUNCTION sf_known(u bigint) RETURNS boolean LANGUAGE sql STABLE AS 'SELECT EXISTS (SELECT FROM sf_users WHERE user_id = u)'

CREATE FUNCTION sf_twice(n bigint) RETURNS bigint LANGUAGE sql IMMUTABLE AS 'SELECT 2 * n'

CREATE TABLE sf_accounts (user_id bigint, name text, most bigint DEFAULT sf_limit(), kind int DEFAULT sf_kind_of('two'), twice bigint GENERATED ALWAYS AS (sf_twice(user_id)) STORED, CHECK (sf_known(user_id)), CHECK (user_id <= sf_limit()))

INSERT INTO sf_accounts (user_id) VALUES (1), (2), (3)

INSERT INTO sf_accounts (user_id) VALUES (50)

INSERT INTO sf_accounts (user_id, name) SELECT user_id, email FROM sf_users WHERE user_id > 10

UPDATE sf_accounts SET kind = DEFAULT WHERE user_id = 1

SELECT * FROM sf_accounts

ALTER TABLE sf_accounts DROP CONSTRAINT sf_accounts_user_id_check1

CREATE OR REPLACE FUNCTION sf_limit() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM sf_users'

INSERT INTO sf_accounts (user_id, most) VALUES (5, 5)

UPDATE sf_accounts SET most = 3 WHERE user_id = 1

-- expect: refused
INSERT INTO sf_accounts (user_id) VALUES (6)

-- expect: refused
UPDATE sf_accounts SET most = DEFAULT WHERE user_id = 5

DELETE FROM sf_accounts WHERE user_id = 5

CREATE OR REPLACE FUNCTION sf_known(u bigint) RETURNS boolean LANGUAGE sql STABLE AS 'SELECT EXISTS (SELECT FROM sf_users WHERE user_id = u + 1)'

-- expect: refused
INSERT INTO sf_accounts (user_id, most) VALUES (6, 6)

-- expect: refused
UPDATE sf_accounts SET most = 3 WHERE user_id = 1

DELETE FROM sf_accounts

DROP TABLE sf_accounts

DROP FUNCTION sf_limit, sf_known, sf_twice

--- Triggers: of a partitioned table, with a condition that calls a function, of TRUNCATE, and with the rows of the statement

CREATE TABLE sf_stats (user_id bigint, likes bigint)

INSERT INTO sf_stats SELECT g, 0 FROM generate_series(1, 12) g

CREATE TABLE sf_likes (user_id bigint, liked bigint, day int) PARTITION BY RANGE (day)

CREATE TABLE sf_likes_1 PARTITION OF sf_likes FOR VALUES FROM (1) TO (10)

CREATE TABLE sf_likes_2 PARTITION OF sf_likes FOR VALUES FROM (10) TO (20)

CREATE FUNCTION sf_liked() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE sf_stats SET likes = likes + 1 WHERE user_id = NEW.liked; RETURN NULL; END $$

CREATE TRIGGER liked AFTER INSERT ON sf_likes FOR EACH ROW EXECUTE FUNCTION sf_liked()

INSERT INTO sf_likes SELECT g, g % 3 + 1, g FROM generate_series(1, 12) g

INSERT INTO sf_likes_1 VALUES (1, 7, 1)

INSERT INTO sf_likes VALUES (1, 7, 11)

SELECT * FROM sf_stats

DROP TABLE sf_likes

CREATE TABLE sf_marks (user_id bigint, email text, n int DEFAULT 0)

CREATE FUNCTION sf_mark() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n := NEW.n + 1; RETURN NEW; END $$

CREATE TRIGGER mark BEFORE INSERT ON sf_marks FOR EACH ROW WHEN (sf_email(NEW.user_id) = NEW.email) EXECUTE FUNCTION sf_mark()

INSERT INTO sf_marks SELECT g, 'u' || g % 7 FROM generate_series(1, 12) g

SELECT * FROM sf_marks

CREATE TRIGGER other BEFORE INSERT ON sf_marks FOR EACH ROW WHEN (sf_user_of(NEW.email) IS NULL) EXECUTE FUNCTION sf_mark()

-- expect: refused
INSERT INTO sf_marks VALUES (1, 'u2')

DROP TRIGGER other ON sf_marks

CREATE FUNCTION sf_emptied() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO sf_stats VALUES (100, 1); RETURN NULL; END $$

CREATE TRIGGER emptied AFTER TRUNCATE ON sf_marks EXECUTE FUNCTION sf_emptied()

-- expect: refused
TRUNCATE sf_marks

DROP TRIGGER emptied ON sf_marks

TRUNCATE sf_marks

CREATE FUNCTION sf_counted() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF (SELECT count(*) FROM fresh) > 50 THEN RAISE EXCEPTION 'too many'; END IF; RETURN NULL; END $$

CREATE TRIGGER counted AFTER INSERT ON sf_marks REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION sf_counted()

CREATE TRIGGER changed AFTER UPDATE ON sf_marks REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION sf_counted()

INSERT INTO sf_marks (user_id) VALUES (3), (3)

-- expect: refused
INSERT INTO sf_marks (user_id) SELECT user_id FROM sf_users

-- expect: refused
UPDATE sf_marks SET n = 1

SELECT * FROM sf_marks

DROP TABLE sf_marks, sf_stats

DROP FUNCTION sf_liked, sf_mark, sf_emptied, sf_counted

--- Computed fields

CREATE TABLE sf_likes (user_id bigint, liked bigint)

INSERT INTO sf_likes SELECT g, g % 3 + 1 FROM generate_series(1, 12) g

CREATE FUNCTION sf_given(u sf_users) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM sf_likes l WHERE l.user_id = u.user_id'

CREATE FUNCTION sf_given_too(sf_users) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM sf_likes l WHERE l.user_id = $1.user_id'

CREATE FUNCTION sf_received(u sf_users) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT count(*) FROM sf_likes l WHERE l.liked = u.user_id'

CREATE FUNCTION sf_label(u sf_users) RETURNS text LANGUAGE sql STABLE AS $$ SELECT u.email || '!' $$

SELECT u.user_id, u.sf_given, (u).sf_given_too, sf_given(u), u.sf_label, (u).email FROM sf_users u

SELECT u.sf_given, sf_given_too(u) FROM sf_users u WHERE u.user_id = 3

-- expect: refused
SELECT u.sf_received FROM sf_users u WHERE u.user_id = 1

-- expect: refused
SELECT (u).sf_received FROM sf_users u

DROP FUNCTION sf_given, sf_given_too, sf_received, sf_label

DROP TABLE sf_likes

--- Functions that say IMMUTABLE, and aggregates

CREATE FUNCTION sf_all() RETURNS bigint LANGUAGE sql IMMUTABLE AS 'SELECT count(*) FROM sf_users'

CREATE FUNCTION sf_all_too() RETURNS bigint LANGUAGE sql IMMUTABLE AS 'SELECT sf_all()'

CREATE FUNCTION sf_declared() RETURNS bigint LANGUAGE plpgsql IMMUTABLE AS $$ DECLARE n bigint := (SELECT count(*) FROM sf_users); BEGIN RETURN n; END $$

CREATE FUNCTION sf_kinds_of(n text) RETURNS bigint LANGUAGE sql IMMUTABLE AS 'SELECT count(*) FROM sf_kinds WHERE name = n'

CREATE VIEW sf_view AS SELECT user_id, sf_all() AS n FROM sf_users

CREATE VIEW sf_open AS SELECT user_id, sf_kinds_of('one') AS n, sf_kind_of('two') AS kind FROM sf_users

SELECT sf_all_too()

SELECT sf_declared()

-- expect: refused
SELECT * FROM sf_view WHERE user_id = 1

SELECT * FROM sf_open

CREATE FUNCTION sf_add(bigint, bigint) RETURNS bigint LANGUAGE sql AS 'SELECT $1 + $2'

CREATE FUNCTION sf_add_all(bigint, bigint) RETURNS bigint LANGUAGE sql STABLE AS 'SELECT $1 + (SELECT count(*) FROM sf_users)'

CREATE AGGREGATE sf_sum (bigint) (SFUNC = sf_add, STYPE = bigint, INITCOND = '0')

CREATE AGGREGATE sf_sum_all (bigint) (SFUNC = sf_add_all, STYPE = bigint, INITCOND = '0')

SELECT sf_sum(user_id) FROM sf_users WHERE user_id = 3

-- expect: refused
SELECT sf_sum_all(user_id) FROM sf_users WHERE user_id = 3

DROP AGGREGATE sf_sum(bigint), sf_sum_all(bigint)

DROP VIEW sf_view, sf_open

DROP FUNCTION sf_all, sf_all_too, sf_declared, sf_kinds_of, sf_add, sf_add_all

--- The end

DROP FUNCTION sf_user_of, sf_email, sf_kind_of, sf_total

DROP TABLE sf_users, sf_kinds
