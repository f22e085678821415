-- Code that would miss a write of its own statement: a deferred statement of a trigger, or the body of a loop.
CREATE TABLE uw_posts (user_id int, n int)

CREATE TABLE uw_counts (id int PRIMARY KEY, posts int, most int)

INSERT INTO uw_counts VALUES (1, 0, 99)

CREATE FUNCTION uw_count() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE uw_counts SET posts = posts + 1; RETURN NEW; END $$

CREATE FUNCTION uw_number() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n = (SELECT posts FROM uw_counts); RETURN NEW; END $$

CREATE FUNCTION uw_limit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN ASSERT NEW.user_id < (SELECT most FROM uw_counts); RETURN NEW; END $$

CREATE FUNCTION uw_current() RETURNS int LANGUAGE sql AS 'SELECT posts FROM uw_counts'

CREATE FUNCTION uw_post(u int) RETURNS int LANGUAGE sql AS 'INSERT INTO uw_posts VALUES (u); SELECT posts FROM uw_counts'

CREATE TRIGGER b AFTER INSERT ON uw_posts FOR EACH ROW EXECUTE FUNCTION uw_count()

CREATE TRIGGER c AFTER INSERT ON uw_posts FOR EACH ROW EXECUTE FUNCTION uw_limit()

SELECT uw_post(1)

DO $$ BEGIN FOR i IN 1..3 LOOP INSERT INTO uw_posts VALUES (2, uw_current()); END LOOP; END $$

INSERT INTO uw_posts VALUES (3, uw_current()), (3, uw_current())

CREATE OR REPLACE TRIGGER b BEFORE INSERT ON uw_posts FOR EACH ROW EXECUTE FUNCTION uw_count()

-- expect: refused
INSERT INTO uw_posts VALUES (4, uw_current()), (4, uw_current())

CREATE TRIGGER a BEFORE INSERT ON uw_posts FOR EACH ROW EXECUTE FUNCTION uw_number()

INSERT INTO uw_posts VALUES (5)

-- expect: refused
INSERT INTO uw_posts VALUES (6), (7)

-- expect: refused
INSERT INTO uw_posts SELECT generate_series(1, 3)

-- expect: refused
COPY uw_posts (user_id) FROM STDIN
-- data:
1
2

ALTER TRIGGER a ON uw_posts RENAME TO z

-- expect: refused
INSERT INTO uw_posts VALUES (8)

SELECT * FROM uw_posts

-- expect: refused
DO $$ DECLARE r record; BEGIN FOR r IN SELECT uw_current() AS seen FROM uw_posts LOOP UPDATE uw_counts SET posts = r.seen + 1; END LOOP; END $$

ALTER FUNCTION uw_current STABLE

DO $$ DECLARE r record; BEGIN FOR r IN SELECT uw_current() AS kept FROM uw_posts LOOP UPDATE uw_counts SET posts = r.kept + 1; END LOOP; END $$

SELECT * FROM uw_counts

DROP TRIGGER z ON uw_posts

CREATE OR REPLACE TRIGGER b AFTER INSERT ON uw_posts EXECUTE FUNCTION uw_count()

-- expect: refused
WITH first AS (INSERT INTO uw_posts VALUES (1), (2)) INSERT INTO uw_posts VALUES (3), (4)

DROP TABLE uw_posts, uw_counts

DROP FUNCTION uw_count, uw_number, uw_limit, uw_current, uw_post
