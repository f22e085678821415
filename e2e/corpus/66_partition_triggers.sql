--- A partitioned table with triggers of its own, beside those that its partitions have from it.

DROP TABLE IF EXISTS pt_events, pt_diary CASCADE

CREATE TABLE pt_diary (id int PRIMARY KEY, n int NOT NULL, at timestamptz)

INSERT INTO pt_diary VALUES (1, 0), (2, 0)

CREATE TABLE pt_events (user_id bigint, id int, day date, changed int DEFAULT 0) PARTITION BY RANGE (day)

CREATE TABLE pt_events_1 PARTITION OF pt_events FOR VALUES FROM ('2026-01-01') TO ('2026-02-01')

CREATE TABLE pt_events_2 PARTITION OF pt_events FOR VALUES FROM ('2026-02-01') TO ('2026-03-01')

CREATE FUNCTION pt_changed() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.changed := OLD.changed + 1; RETURN NEW; END $$

CREATE TRIGGER changed BEFORE UPDATE ON pt_events FOR EACH ROW EXECUTE FUNCTION pt_changed()

CREATE FUNCTION pt_count() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE pt_diary SET n = n + 1 WHERE id = 1; RETURN NULL; END $$

CREATE TRIGGER counted AFTER INSERT ON pt_events FOR EACH STATEMENT EXECUTE FUNCTION pt_count()

INSERT INTO pt_events (user_id, id, day) VALUES (1, 1, '2026-01-05')

INSERT INTO pt_events (user_id, id, day) VALUES (2, 2, '2026-02-05'), (3, 3, '2026-01-05'), (4, 4, '2026-01-06')

INSERT INTO pt_events (user_id, id, day) SELECT g, g, '2026-02-07' FROM generate_series(5, 9) g

SELECT * FROM pt_diary

UPDATE pt_events SET id = id + 100 WHERE day < '2026-02-01'

SELECT * FROM pt_events

CREATE TRIGGER emptied AFTER TRUNCATE ON pt_events FOR EACH STATEMENT EXECUTE FUNCTION pt_count()

-- expect: refused
TRUNCATE pt_events

DROP TABLE pt_events, pt_diary

DROP FUNCTION pt_changed, pt_count

--- A trigger for each statement that computes something over the rows of the statement.

CREATE TABLE pt_posts (user_id int, id int, PRIMARY KEY (user_id, id))

CREATE FUNCTION pt_few() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF (SELECT count(*) FROM fresh) > 6 THEN RAISE EXCEPTION 'too many'; END IF; RETURN NULL; END $$

CREATE TRIGGER few AFTER INSERT ON pt_posts REFERENCING NEW TABLE AS fresh FOR EACH STATEMENT EXECUTE FUNCTION pt_few()

INSERT INTO pt_posts SELECT 2, g FROM generate_series(1, 7) g

INSERT INTO pt_posts VALUES (2, 1), (2, 2)

-- expect: refused
INSERT INTO pt_posts VALUES (3, 1), (4, 1), (5, 1), (6, 1), (7, 1), (8, 1)

DROP TABLE pt_posts

DROP FUNCTION pt_few
