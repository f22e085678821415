--- Foreign keys over shards from partitioned tables.

DROP TABLE IF EXISTS kp_posts, kp_views, kp_views_3, kp_views_4, kp_marks, kp_days, kp_notes, kp_kids CASCADE

CREATE TABLE kp_posts (id int PRIMARY KEY, user_id int NOT NULL)

INSERT INTO kp_posts SELECT i, i FROM generate_series(1, 60) i

CREATE TABLE kp_views (user_id int, day int, post_id int REFERENCES kp_posts ON DELETE CASCADE ON UPDATE CASCADE) PARTITION BY RANGE (day)

CREATE TABLE kp_views_1 PARTITION OF kp_views FOR VALUES FROM (0) TO (10)

CREATE TABLE kp_views_2 PARTITION OF kp_views FOR VALUES FROM (10) TO (20) PARTITION BY HASH (user_id)

CREATE TABLE kp_views_2a PARTITION OF kp_views_2 FOR VALUES WITH (MODULUS 1, REMAINDER 0)

INSERT INTO kp_views VALUES (7, 1, 1)

INSERT INTO kp_views VALUES (7, 11, 2), (8, 1, 3), (9, 12, 4)

INSERT INTO kp_views_1 VALUES (7, 2, 5)

INSERT INTO kp_views_2 VALUES (7, 12, 6)

INSERT INTO kp_views_2a VALUES (7, 13, 7)

COPY kp_views FROM STDIN
-- data:
1	1	40
2	11	41

COPY kp_views_1 FROM STDIN
-- data:
3	1	42

BEGIN

INSERT INTO kp_views VALUES (7, 1, 43)

INSERT INTO kp_views_2a VALUES (7, 11, 44)

COMMIT

INSERT INTO kp_views VALUES (7, 1, 99)

INSERT INTO kp_views_2a VALUES (7, 13, 99)

UPDATE kp_views SET post_id = 8, day = 15 WHERE user_id = 7 AND day = 2

UPDATE kp_views_2a SET post_id = 9 WHERE post_id = 4

DELETE FROM kp_posts WHERE id IN (1, 2)

UPDATE kp_posts SET id = 103 WHERE id = 3

SELECT tableoid::regclass::text, * FROM kp_views ORDER BY post_id

--- A table with rows is attached, detached, and attached with the foreign key that it has kept.

CREATE TABLE kp_views_3 (post_id int, user_id int, day int)

INSERT INTO kp_views_3 VALUES (10, 1, 20), (11, 2, 21), (12, 3, 22), (99, 4, 23)

ALTER TABLE kp_views ATTACH PARTITION kp_views_3 FOR VALUES FROM (20) TO (30)

DELETE FROM kp_views_3 WHERE post_id = 99

ALTER TABLE kp_views ATTACH PARTITION kp_views_3 FOR VALUES FROM (20) TO (30)

INSERT INTO kp_views_3 VALUES (13, 1, 20)

ALTER TABLE kp_views DETACH PARTITION kp_views_3

INSERT INTO kp_views_3 VALUES (14, 1, 20)

INSERT INTO kp_views_3 VALUES (99, 1, 20)

ALTER TABLE kp_views ATTACH PARTITION kp_views_3 FOR VALUES FROM (20) TO (30)

INSERT INTO kp_views_3 VALUES (15, 1, 20)

DELETE FROM kp_posts WHERE id IN (10, 14)

SELECT * FROM kp_views WHERE day >= 20 ORDER BY post_id

--- The foreign key comes after the rows, and is deferred.

CREATE TABLE kp_marks (user_id int, day int, post_id int, other int) PARTITION BY LIST (day)

CREATE TABLE kp_marks_1 PARTITION OF kp_marks FOR VALUES IN (1)

CREATE TABLE kp_marks_2 PARTITION OF kp_marks FOR VALUES IN (2)

INSERT INTO kp_marks VALUES (1, 1, 20), (2, 2, 21), (3, 2, 22), (4, 2, 99)

ALTER TABLE kp_marks ADD FOREIGN KEY (post_id) REFERENCES kp_posts DEFERRABLE

DELETE FROM kp_marks WHERE post_id = 99

-- expect: refused
ALTER TABLE kp_marks ADD FOREIGN KEY (post_id) REFERENCES kp_posts, ADD note text

ALTER TABLE kp_marks ADD FOREIGN KEY (post_id) REFERENCES kp_posts DEFERRABLE

ALTER TABLE kp_marks ADD seen int REFERENCES kp_posts

CREATE TABLE kp_marks_3 PARTITION OF kp_marks FOR VALUES IN (3)

SELECT conrelid::regclass::text, conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname LIKE 'kp\_marks%fkey' ORDER BY 1, 2

DELETE FROM kp_posts WHERE id = 21

BEGIN

SET CONSTRAINTS ALL DEFERRED

INSERT INTO kp_marks VALUES (1, 3, 70)

INSERT INTO kp_marks_2 VALUES (2, 2, 71, NULL, 23)

INSERT INTO kp_posts VALUES (70, 5), (71, 6)

COMMIT

ALTER TABLE kp_marks ALTER CONSTRAINT kp_marks_post_id_fkey NOT DEFERRABLE

BEGIN

SET CONSTRAINTS ALL DEFERRED

INSERT INTO kp_marks_2 VALUES (2, 2, 72)

ROLLBACK

ALTER TABLE kp_marks ALTER CONSTRAINT kp_marks_post_id_fkey DEFERRABLE INITIALLY DEFERRED

BEGIN

INSERT INTO kp_marks_2 VALUES (2, 2, 45)

INSERT INTO kp_marks_2 VALUES (2, 2, 72)

INSERT INTO kp_posts VALUES (72, 7)

COMMIT

--- One partition has a foreign key of its own.

ALTER TABLE kp_marks_2 ADD FOREIGN KEY (other) REFERENCES kp_posts

INSERT INTO kp_marks VALUES (1, 2, 20, 30), (1, 1, 20, 99), (2, 1, 20, 31)

INSERT INTO kp_marks VALUES (1, 2, 20, 99)

UPDATE kp_marks SET day = 2 WHERE other = 31

DELETE FROM kp_posts WHERE id = 31

SELECT * FROM kp_marks ORDER BY post_id, other, user_id

TRUNCATE kp_posts CASCADE

SELECT (SELECT count(*) FROM kp_marks), (SELECT count(*) FROM kp_views)

--- A foreign key over shards to a partitioned table.

CREATE TABLE kp_days (id int PRIMARY KEY, user_id int) PARTITION BY RANGE (id)

CREATE TABLE kp_days_1 PARTITION OF kp_days FOR VALUES FROM (0) TO (10)

CREATE TABLE kp_notes (user_id int, day_id int REFERENCES kp_days ON DELETE CASCADE ON UPDATE CASCADE)

CREATE TABLE kp_days_2 PARTITION OF kp_days FOR VALUES FROM (10) TO (20)

INSERT INTO kp_days SELECT i, i FROM generate_series(1, 15) i

INSERT INTO kp_notes SELECT 20 - i, i FROM generate_series(1, 15) i

INSERT INTO kp_notes VALUES (1, 19)

DELETE FROM kp_days WHERE id IN (1, 11)

DELETE FROM kp_days_2 WHERE id = 12

UPDATE kp_days_2 SET id = 18 WHERE id = 13

UPDATE kp_days SET user_id = user_id + 100

DELETE FROM kp_days WHERE id = 14

SELECT * FROM kp_notes ORDER BY day_id

SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conname = 'kp_notes_day_id_fkey'

--- Child tables cannot have such a foreign key.

-- expect: refused
CREATE TABLE kp_kids (post_id int REFERENCES kp_posts) INHERITS (kp_notes)

DROP TABLE kp_posts, kp_views, kp_marks, kp_days, kp_notes

--- CREATE TABLE AS with a column that the rules name, and that cannot be a shard key.

CREATE TABLE kp_notes AS SELECT i::float8 AS user_id, i FROM generate_series(1, 10) i

SELECT * FROM kp_notes WHERE user_id < 4 ORDER BY i

DROP TABLE kp_notes
