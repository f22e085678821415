--- Writes through views. TestWriteMatrix has all forms of write for a view that only renames.

CREATE TABLE vw_posts (id serial PRIMARY KEY, user_id int NOT NULL, title text, deleted boolean NOT NULL DEFAULT false)

CREATE TABLE vw_people (user_id int PRIMARY KEY, active boolean)

INSERT INTO vw_people SELECT g, g < 7 FROM generate_series(1, 8) g

CREATE VIEW vw_live AS SELECT title AS head, user_id AS author, upper(title) AS loud, id AS number, deleted FROM vw_posts WHERE NOT deleted WITH CHECK OPTION

INSERT INTO vw_live VALUES ('a', 1), ('b', 2), ('c', 6), ('d', 7) RETURNING *

UPDATE vw_live SET head = head || '!' WHERE author = 2 RETURNING loud

-- params: 3 | 6
UPDATE vw_live SET head = 'all columns', author = $2 WHERE number = $1

UPDATE vw_live SET deleted = number = 4

UPDATE vw_live SET loud = 'x'

INSERT INTO vw_live VALUES ('a', 1, 'x')

-- expect: refused
UPDATE vw_live SET author = author + 1

--- A view of a view. A new row need not meet the condition.

CREATE VIEW vw_first AS SELECT number AS n, author AS a, head FROM vw_live WHERE author = 1

ALTER VIEW vw_first ALTER head SET DEFAULT 'of the view'

INSERT INTO vw_first (a) VALUES (2), (6) RETURNING *

INSERT INTO vw_first VALUES (2, 2, 'again') ON CONFLICT (n) DO UPDATE SET a = excluded.a, head = excluded.head RETURNING *

UPDATE vw_first SET head = DEFAULT RETURNING *

ALTER VIEW vw_first ALTER a SET DEFAULT 1

-- expect: refused
INSERT INTO vw_first DEFAULT VALUES

--- Conditions with other tables.

CREATE VIEW vw_active AS SELECT * FROM vw_posts WHERE user_id IN (SELECT user_id FROM vw_people WHERE active) WITH CHECK OPTION

INSERT INTO vw_active VALUES (100, 2, 'yes')

INSERT INTO vw_active VALUES (101, 7, 'no')

UPDATE vw_active SET title = title || '.'

CREATE VIEW vw_far AS SELECT * FROM vw_posts WHERE id IN (SELECT user_id FROM vw_people)

-- expect: refused
DELETE FROM vw_far

--- Hidden columns.

CREATE VIEW vw_titles AS SELECT title FROM vw_posts

DELETE FROM vw_titles WHERE title = 'yes.'

CREATE OR REPLACE VIEW vw_titles AS SELECT title, user_id FROM vw_posts

-- expect: refused
INSERT INTO vw_titles VALUES ('x', 1)

--- Views that PostgreSQL cannot write.

CREATE VIEW vw_counts AS SELECT user_id, count(*) FROM vw_posts GROUP BY 1

DELETE FROM vw_counts

CREATE VIEW vw_joined AS SELECT p.id, p.user_id, p.title, u.active FROM vw_posts p JOIN vw_people u USING (user_id) WHERE NOT deleted

DELETE FROM vw_joined WHERE user_id = 1

--- INSTEAD OF.

CREATE FUNCTION vw_write() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF TG_OP = 'INSERT' THEN
    INSERT INTO vw_posts (id, user_id, title) VALUES (NEW.id, NEW.user_id, lower(NEW.title)) RETURNING title INTO NEW.title;
    INSERT INTO vw_people VALUES (NEW.user_id, NEW.active) ON CONFLICT DO NOTHING;
  ELSIF TG_OP = 'UPDATE' THEN
    UPDATE vw_posts SET user_id = NEW.user_id, title = NEW.title WHERE id = OLD.id;
  ELSE
    UPDATE vw_posts SET deleted = true WHERE id = OLD.id;
    RETURN OLD;
  END IF;
  RETURN NEW; END $$

CREATE TRIGGER instead INSTEAD OF INSERT OR UPDATE OR DELETE ON vw_joined FOR EACH ROW EXECUTE FUNCTION vw_write()

-- params: 20
INSERT INTO vw_joined VALUES (200, $1, 'NEW', true) RETURNING *

INSERT INTO vw_joined (user_id, id) SELECT user_id, 300 + user_id FROM vw_people

-- compare: error
INSERT INTO vw_joined VALUES (200, 1, 'the same id', true)

UPDATE vw_joined SET title = 'idle' WHERE NOT active RETURNING *

DELETE FROM vw_joined WHERE id = 3

DELETE FROM vw_joined WHERE id > 304 RETURNING id

-- expect: refused
INSERT INTO vw_joined (id, user_id) VALUES (401, 1), (402, 2), (403, 6)

-- expect: refused
UPDATE vw_joined SET user_id = 2

CREATE FUNCTION vw_zigzag() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.user_id := NEW.user_id + 1; RETURN NEW; END $$

CREATE TRIGGER earlier INSTEAD OF INSERT OR UPDATE OR DELETE ON vw_joined FOR EACH ROW EXECUTE FUNCTION vw_zigzag()

-- expect: refused
INSERT INTO vw_joined (id, user_id) VALUES (500, 1)

SELECT * FROM vw_posts FULL JOIN vw_people USING (user_id)

SELECT * FROM vw_posts WHERE id = 200

CREATE TABLE vw_plans (id int PRIMARY KEY, gone boolean)

CREATE VIEW vw_offers AS SELECT * FROM vw_plans WHERE gone IS NULL

CREATE FUNCTION vw_hide() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF TG_OP = 'DELETE' THEN UPDATE vw_offers SET gone = true WHERE id = OLD.id; ELSE UPDATE vw_plans SET gone = NEW.gone WHERE id = OLD.id; END IF; RETURN OLD; END $$

CREATE TRIGGER instead INSTEAD OF UPDATE OR DELETE ON vw_offers FOR EACH ROW EXECUTE FUNCTION vw_hide()

INSERT INTO vw_offers VALUES (1), (2)

DELETE FROM vw_offers WHERE id = 1 RETURNING *

SELECT user_id, vw_plans.* FROM vw_people, vw_plans

DROP VIEW vw_first, vw_live, vw_active, vw_far, vw_titles, vw_counts, vw_joined, vw_offers

DROP TABLE vw_posts, vw_people, vw_plans

DROP FUNCTION vw_write, vw_hide, vw_zigzag
