--- Unique values of tables with partitions or child tables, which the shard key does not decide: they must hold over all shards.

DROP TABLE IF EXISTS up_events, up_events_24, up_kinds, up_tree, up_late, up_staff, up_people, up_users, up_log, up_hash, up_new CASCADE

--- A unique constraint of a partitioned table.

CREATE TABLE up_events (user_id bigint NOT NULL, created date NOT NULL, code text, note text, UNIQUE (created, code)) PARTITION BY RANGE (created)

CREATE TABLE up_events_25 PARTITION OF up_events FOR VALUES FROM ('2025-01-01') TO ('2026-01-01')

CREATE TABLE up_events_26 PARTITION OF up_events FOR VALUES FROM ('2026-01-01') TO ('2027-01-01')

INSERT INTO up_events VALUES (1, '2025-05-01', 'a'), (2, '2026-05-01', 'a'), (3, '2025-05-02', 'a'), (4, '2025-05-03', 'a')

INSERT INTO up_events VALUES (5, '2025-05-01', 'a')

-- params: 6 | 2026-05-01 | a
INSERT INTO up_events VALUES ($1, $2, $3)

INSERT INTO up_events VALUES (7, '2025-06-01', 'x'), (8, '2025-06-01', 'x')

INSERT INTO up_events VALUES (7, '2025-06-01', NULL), (8, '2025-06-01', NULL), (9, '2024-06-01', 'a')

INSERT INTO up_events VALUES (7, '2025-06-01', NULL), (8, '2025-06-01', NULL)

SELECT * FROM up_events ORDER BY created, user_id

COPY up_events (user_id, created, code) FROM STDIN
-- data:
10	2025-07-01	a
11	2026-07-01	a
12	2025-07-02	a

COPY up_events (user_id, created, code) FROM STDIN
-- data:
13	2025-07-03	a
14	2026-07-01	a

--- A statement that names a partition.

INSERT INTO up_events_25 VALUES (15, '2025-05-01', 'a')

INSERT INTO up_events_25 VALUES (15, '2025-05-01', 'b')

INSERT INTO up_events VALUES (16, '2025-05-01', 'b')

UPDATE up_events_25 SET code = 'a' WHERE user_id = 15

UPDATE up_events_25 SET code = 'c' WHERE user_id = 15

INSERT INTO up_events VALUES (16, '2025-05-01', 'b')

DELETE FROM up_events_25 WHERE created = '2025-05-01' AND code = 'c'

SELECT user_id, note FROM up_events_25 WHERE created = '2025-05-01' AND code = 'b'

-- params: 2025-05-01 | b
SELECT user_id, note FROM up_events WHERE created = $1 AND code = $2

UPDATE up_events SET note = 'found' WHERE created = '2025-05-01' AND code = 'b'

INSERT INTO up_events VALUES (17, '2025-05-01', 'c')

--- Rows that change their partition, or their shard.

UPDATE up_events SET created = '2026-05-01' WHERE user_id = 1

UPDATE up_events SET created = '2026-06-01' WHERE user_id = 1

INSERT INTO up_events VALUES (18, '2025-05-01', 'a')

INSERT INTO up_events VALUES (19, '2026-06-01', 'a')

UPDATE up_events SET created = created + interval '1 year' WHERE created < '2025-06-01'

UPDATE up_events SET created = created - interval '1 year' WHERE code IN ('b', 'c')

UPDATE up_events SET user_id = 20 WHERE user_id = 18

INSERT INTO up_events VALUES (18, '2026-05-01', 'a')

SELECT * FROM up_events ORDER BY created, user_id

--- ON CONFLICT

INSERT INTO up_events VALUES (21, '2025-05-01', 'b') ON CONFLICT DO NOTHING

INSERT INTO up_events VALUES (21, '2025-05-01', 'b') ON CONFLICT (created, code) DO NOTHING RETURNING user_id

INSERT INTO up_events VALUES (21, '2025-05-01', 'b') ON CONFLICT (code, created) DO UPDATE SET note = 'met' RETURNING *

-- params: 22 | 2025-05-01 | b | again
INSERT INTO up_events VALUES ($1, $2, $3, $4) ON CONFLICT (created, code) DO UPDATE SET note = excluded.note RETURNING *

INSERT INTO up_events VALUES (23, '2025-05-01', 'b', 'by name') ON CONFLICT ON CONSTRAINT up_events_created_code_key DO UPDATE SET note = excluded.note RETURNING *

INSERT INTO up_events VALUES (23, '2025-08-01', 'b', 'new'), (24, '2025-05-01', 'b', 'old'), (25, '2026-05-01', 'a', 'old') ON CONFLICT (created, code) DO UPDATE SET note = excluded.note

INSERT INTO up_events_25 VALUES (26, '2025-05-01', 'b', 'partition') ON CONFLICT (created, code) DO UPDATE SET note = excluded.note RETURNING *

BEGIN

INSERT INTO up_events VALUES (27, '2025-05-01', 'b', 'within') ON CONFLICT (created, code) DO UPDATE SET note = excluded.note RETURNING *

INSERT INTO up_events VALUES (27, '2025-05-01', 'z', 'within') ON CONFLICT (created, code) DO UPDATE SET note = excluded.note RETURNING *

COMMIT

INSERT INTO up_events SELECT user_id + 100, created, code, 'selected' FROM up_events WHERE code IS NOT NULL ON CONFLICT (created, code) DO NOTHING

SELECT * FROM up_events ORDER BY created, user_id

--- Partitions come and go.

TRUNCATE up_events_25

INSERT INTO up_events VALUES (30, '2025-05-01', 'b'), (31, '2025-05-02', 'b')

INSERT INTO up_events VALUES (32, '2025-05-01', 'b')

ALTER TABLE up_events DETACH PARTITION up_events_25

INSERT INTO up_events_25 VALUES (33, '2025-05-01', 'b')

INSERT INTO up_events_25 VALUES (33, '2025-05-01', 'c'), (34, '2020-05-01', 'c')

INSERT INTO up_events VALUES (33, '2025-05-01', 'c')

DELETE FROM up_events_25 WHERE created < '2025-01-01'

ALTER TABLE up_events ATTACH PARTITION up_events_25 FOR VALUES FROM ('2025-01-01') TO ('2026-01-01')

INSERT INTO up_events VALUES (35, '2025-05-01', 'c')

INSERT INTO up_events VALUES (35, '2025-05-01', 'd')

INSERT INTO up_events VALUES (36, '2025-05-01', 'd')

DELETE FROM up_events WHERE user_id = 35

INSERT INTO up_events VALUES (36, '2025-05-01', 'd')

DROP TABLE up_events_25

CREATE TABLE up_events_25 PARTITION OF up_events FOR VALUES FROM ('2025-01-01') TO ('2026-01-01')

INSERT INTO up_events VALUES (37, '2025-05-01', 'd')

INSERT INTO up_events VALUES (38, '2025-05-01', 'd')

CREATE TABLE up_events_24 (user_id bigint NOT NULL, created date NOT NULL, code text, note text)

INSERT INTO up_events_24 VALUES (1, '2024-01-01', 'a'), (2, '2024-01-01', 'a'), (3, '2024-01-02', 'a')

ALTER TABLE up_events ATTACH PARTITION up_events_24 FOR VALUES FROM ('2024-01-01') TO ('2025-01-01')

DELETE FROM up_events_24 WHERE user_id = 1

ALTER TABLE up_events ATTACH PARTITION up_events_24 FOR VALUES FROM ('2024-01-01') TO ('2025-01-01')

INSERT INTO up_events VALUES (4, '2024-01-01', 'a')

INSERT INTO up_events VALUES (4, '2024-01-01', 'b')

BEGIN

ALTER TABLE up_events DETACH PARTITION up_events_24

DROP TABLE up_events_24

CREATE TABLE up_events_24 PARTITION OF up_events FOR VALUES FROM ('2024-01-01') TO ('2025-01-01')

INSERT INTO up_events VALUES (5, '2024-01-01', 'a'), (6, '2024-01-01', 'b')

ROLLBACK

INSERT INTO up_events VALUES (5, '2024-01-01', 'a')

INSERT INTO up_events VALUES (5, '2024-01-01', 'c')

INSERT INTO up_events VALUES (6, '2024-01-01', 'c')

CREATE TABLE up_new (LIKE up_events INCLUDING ALL)

INSERT INTO up_new VALUES (1, '2027-01-01', 'a'), (2, '2027-01-02', 'a')

INSERT INTO up_new VALUES (3, '2027-01-01', 'a')

ALTER TABLE up_events ATTACH PARTITION up_new FOR VALUES FROM ('2027-01-01') TO ('2028-01-01')

INSERT INTO up_events VALUES (3, '2027-01-01', 'a')

CREATE TABLE up_events_rest PARTITION OF up_events DEFAULT

INSERT INTO up_events VALUES (3, '2030-01-01', 'a'), (4, '2000-01-01', 'a')

INSERT INTO up_events VALUES (5, '2030-01-01', 'a'), (4, '2000-01-01', 'b')

--- A constraint of one partition alone.

CREATE UNIQUE INDEX up_own ON up_events_25 (code)

INSERT INTO up_events VALUES (40, '2025-09-01', 'd')

INSERT INTO up_events VALUES (40, '2025-09-01', 'e')

INSERT INTO up_events VALUES (41, '2025-09-02', 'e') ON CONFLICT DO NOTHING

UPDATE up_events SET created = '2026-09-02' WHERE user_id = 40

INSERT INTO up_events VALUES (41, '2025-09-02', 'e')

UPDATE up_events SET created = '2025-09-02' WHERE user_id = 40

UPDATE up_events SET created = '2025-09-03' WHERE user_id = 40

CREATE UNIQUE INDEX up_other ON up_events_26 (code)

DROP INDEX up_own

UPDATE up_events SET created = '2025-09-03' WHERE user_id = 40

--- Changes of the table.

ALTER TABLE up_events RENAME COLUMN code TO word

INSERT INTO up_events VALUES (42, '2025-09-03', 'e')

ALTER TABLE up_events RENAME TO up_things

ALTER TABLE up_events_25 RENAME TO up_things_25

INSERT INTO up_things VALUES (42, '2025-09-03', 'e')

ALTER TABLE up_things ALTER COLUMN word TYPE varchar(20)

INSERT INTO up_things VALUES (42, '2025-09-03', 'e')

INSERT INTO up_things VALUES (42, '2025-09-03', 'f')

INSERT INTO up_things VALUES (43, '2025-09-03', 'f')

ALTER TABLE up_things ALTER COLUMN user_id TYPE integer

INSERT INTO up_things VALUES (43, '2025-09-03', 'f')

INSERT INTO up_things VALUES (43, '2025-09-03', 'g')

ALTER TABLE up_things DROP COLUMN note, ADD COLUMN size int

INSERT INTO up_things VALUES (44, '2025-09-03', 'g', 1)

INSERT INTO up_things VALUES (44, '2025-09-03', 'h', 1)

CREATE UNIQUE INDEX up_sizes ON up_things (created, size)

INSERT INTO up_things VALUES (45, '2025-09-03', 'i', 1)

UPDATE up_things SET size = 1 WHERE user_id IN (42, 43)

ALTER TABLE up_things ADD CONSTRAINT up_twice UNIQUE (created, size)

ALTER TABLE up_things DROP CONSTRAINT up_twice

DROP INDEX up_sizes

UPDATE up_things SET size = 1 WHERE user_id IN (42, 43)

CREATE UNIQUE INDEX up_sizes ON up_things (created, size)

ALTER TABLE up_things ADD CONSTRAINT up_twice UNIQUE (created, size)

ALTER TABLE up_things RENAME COLUMN user_id TO owner_id

INSERT INTO up_things VALUES (46, '2025-09-03', 'h', 2)

INSERT INTO up_things VALUES (46, '2025-09-03', 'i', 2)

SELECT * FROM up_things ORDER BY created, owner_id

TRUNCATE up_things

INSERT INTO up_things VALUES (46, '2025-09-03', 'h', 2), (47, '2026-09-03', 'h', 2)

INSERT INTO up_things VALUES (48, '2026-09-03', 'h', 2)

ALTER TABLE up_things DROP CONSTRAINT up_twice

CREATE UNIQUE INDEX up_only ON ONLY up_things (created, size)

CREATE UNIQUE INDEX CONCURRENTLY up_only_25 ON up_things_25 (created, size)

INSERT INTO up_things VALUES (49, '2025-09-03', 'j', 2)

INSERT INTO up_things VALUES (49, '2026-09-03', 'j', 2)

ALTER INDEX up_only ATTACH PARTITION up_only_25

INSERT INTO up_things VALUES (49, '2025-09-03', 'j', 2)

DROP INDEX up_only

INSERT INTO up_things VALUES (49, '2025-09-03', 'j', 2)

DROP TABLE up_events_rest

ALTER TABLE up_things RENAME COLUMN owner_id TO user_id

ALTER TABLE up_things DETACH PARTITION up_things_25 CONCURRENTLY

INSERT INTO up_things_25 VALUES (50, '2025-09-03', 'j', 2)

INSERT INTO up_things_25 VALUES (50, '2025-09-04', 'j', 2)

DELETE FROM up_things_25 WHERE user_id = 49

INSERT INTO up_things_25 VALUES (50, '2025-09-03', 'j', 2)

DROP TABLE up_things, up_things_25

--- Triggers and functions that write such a table.

CREATE TABLE up_log (user_id bigint, day int, n int, UNIQUE (day, n)) PARTITION BY RANGE (day)

CREATE TABLE up_log_1 PARTITION OF up_log FOR VALUES FROM (0) TO (10)

CREATE TABLE up_kinds (user_id bigint, day int, n int)

CREATE FUNCTION up_note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO up_log VALUES (NEW.user_id, NEW.day, NEW.n); RETURN NULL; END $$

CREATE TRIGGER up_note AFTER INSERT ON up_kinds FOR EACH ROW EXECUTE FUNCTION up_note()

INSERT INTO up_kinds VALUES (1, 1, 1), (2, 1, 2), (3, 2, 1)

INSERT INTO up_kinds VALUES (4, 1, 1)

INSERT INTO up_kinds VALUES (4, 1, 3)

INSERT INTO up_log VALUES (5, 1, 3)

SELECT * FROM up_kinds ORDER BY user_id

DROP TABLE up_log, up_kinds

DROP FUNCTION up_note()

--- A schema that goes with its partitions.

CREATE SCHEMA up_old

CREATE TABLE up_log (user_id bigint, day int, n int, UNIQUE (day, n)) PARTITION BY RANGE (day)

CREATE TABLE up_old.up_log_1 PARTITION OF up_log FOR VALUES FROM (0) TO (10)

INSERT INTO up_log VALUES (1, 1, 1)

INSERT INTO up_log VALUES (2, 1, 1)

DROP SCHEMA up_old CASCADE

CREATE TABLE up_log_1 PARTITION OF up_log FOR VALUES FROM (0) TO (10)

INSERT INTO up_log VALUES (2, 1, 1)

INSERT INTO up_log VALUES (3, 1, 1)

ALTER TABLE up_log SET SCHEMA pg_temp

ALTER TABLE up_log_1 SET UNLOGGED

INSERT INTO up_log VALUES (3, 1, 1)

DROP TABLE up_log

--- The primary key of a table that others refer to, partitions of partitions, and those by hash and list.

CREATE TABLE up_users (id bigint PRIMARY KEY)

INSERT INTO up_users SELECT generate_series(1, 20)

CREATE TABLE up_tree (user_id bigint REFERENCES up_users ON DELETE CASCADE, region text, code int, PRIMARY KEY (region, code)) PARTITION BY LIST (region)

CREATE TABLE up_tree_north PARTITION OF up_tree FOR VALUES IN ('n') PARTITION BY HASH (code)

CREATE TABLE up_tree_north_0 PARTITION OF up_tree_north FOR VALUES WITH (MODULUS 2, REMAINDER 0)

CREATE TABLE up_tree_north_1 PARTITION OF up_tree_north FOR VALUES WITH (MODULUS 2, REMAINDER 1)

CREATE TABLE up_tree_south PARTITION OF up_tree FOR VALUES IN ('s', 't')

INSERT INTO up_tree SELECT i, CASE WHEN i % 2 = 0 THEN 'n' ELSE 's' END, i / 2 FROM generate_series(1, 12) i

INSERT INTO up_tree VALUES (13, 'n', 3)

INSERT INTO up_tree_north VALUES (13, 'n', 3)

INSERT INTO up_tree VALUES (13, 's', 3)

INSERT INTO up_tree VALUES (13, 't', 3)

UPDATE up_tree SET region = 't' WHERE region = 's' AND code = 3

UPDATE up_tree SET region = 't' WHERE region = 'n' AND code = 2

INSERT INTO up_tree VALUES (14, 'n', 2), (15, 't', 2)

INSERT INTO up_tree VALUES (14, 'n', 2)

DELETE FROM up_users WHERE id IN (6, 14)

INSERT INTO up_tree VALUES (15, 'n', 2), (16, 'n', 3)

INSERT INTO up_tree VALUES (17, 'n', 3)

INSERT INTO up_tree VALUES (17, 'n', 3), (18, 't', 50) ON CONFLICT (region, code) DO UPDATE SET code = 40

SELECT * FROM up_tree ORDER BY region, code

MERGE INTO up_tree t USING (VALUES (17, 'n', 40), (17, 'n', 41)) v(u, r, c) ON t.user_id = v.u AND t.code = v.c WHEN NOT MATCHED THEN INSERT VALUES (v.u, v.r, v.c)

MERGE INTO up_tree t USING (VALUES (17, 'n', 42), (17, 'n', 41)) v(u, r, c) ON t.user_id = v.u AND t.code = v.c WHEN NOT MATCHED THEN INSERT VALUES (v.u, v.r, v.c)

INSERT INTO up_tree VALUES (18, 'n', 42)

DROP TABLE up_tree_north

INSERT INTO up_tree VALUES (18, 'n', 42)

DROP TABLE up_tree, up_users

--- DEFERRABLE

CREATE TABLE up_late (user_id bigint, day int, seat int, CONSTRAINT up_seats UNIQUE (day, seat) DEFERRABLE) PARTITION BY RANGE (day)

CREATE TABLE up_late_1 PARTITION OF up_late FOR VALUES FROM (0) TO (10)

CREATE TABLE up_late_2 PARTITION OF up_late FOR VALUES FROM (10) TO (20)

INSERT INTO up_late VALUES (1, 1, 1), (2, 1, 2), (3, 1, 3), (4, 11, 1), (5, 11, 2)

INSERT INTO up_late VALUES (6, 1, 1)

UPDATE up_late SET seat = seat + 1

BEGIN

SET CONSTRAINTS up_seats DEFERRED

UPDATE up_late SET seat = 2 WHERE user_id = 2

UPDATE up_late SET seat = 3 WHERE user_id = 1

COMMIT

BEGIN

SET CONSTRAINTS up_seats DEFERRED

UPDATE up_late SET seat = 4 WHERE user_id = 1

COMMIT

BEGIN

SET CONSTRAINTS ALL DEFERRED

UPDATE up_late SET seat = 4 WHERE user_id = 1

SET CONSTRAINTS up_seats IMMEDIATE

ROLLBACK

SELECT * FROM up_late ORDER BY user_id

DROP TABLE up_late

--- Child tables: a constraint holds for the rows of its own table alone.

CREATE TABLE up_people (user_id bigint, email text UNIQUE, code int)

INSERT INTO up_people VALUES (1, 'a@x', 1), (2, 'b@x', 2)

CREATE TABLE up_staff (badge text UNIQUE) INHERITS (up_people)

INSERT INTO up_staff VALUES (1, 'a@x', 1, 'A'), (2, 'a@x', 2, 'B'), (3, 'a@x', 3, 'C'), (4, 'c@x', 4, 'D')

INSERT INTO up_staff VALUES (5, 'a@x', 1, 'A')

INSERT INTO up_people VALUES (6, 'a@x', 1)

SELECT * FROM up_people WHERE email = 'a@x' ORDER BY user_id, code

SELECT * FROM ONLY up_people WHERE email = 'a@x'

-- params: a@x
SELECT count(*) FROM up_people WHERE email = $1

UPDATE up_people SET code = 10 WHERE email = 'a@x'

SELECT * FROM up_people ORDER BY user_id, code

DELETE FROM up_people WHERE user_id IN (3, 4)

INSERT INTO up_people VALUES (6, 'a@x', 1)

INSERT INTO up_staff VALUES (5, 'a@x', 1, 'B')

INSERT INTO up_staff VALUES (5, 'a@x', 1, 'C')

DELETE FROM up_people WHERE email = 'a@x'

INSERT INTO up_people VALUES (6, 'a@x', 1)

INSERT INTO up_people VALUES (7, 'a@x', 1)

INSERT INTO up_staff VALUES (5, 'a@x', 1, 'C')

INSERT INTO up_people VALUES (8, 'a@x', 1) ON CONFLICT (email) DO UPDATE SET code = 11 RETURNING *

INSERT INTO up_staff VALUES (8, 'a@x', 1, 'C') ON CONFLICT (badge) DO UPDATE SET code = 12 RETURNING *

ALTER TABLE up_staff ADD UNIQUE (email)

INSERT INTO up_staff VALUES (8, 'a@x', 1, 'D')

INSERT INTO up_staff VALUES (8, 'b@x', 1, 'D')

ALTER TABLE up_staff NO INHERIT up_people

INSERT INTO up_staff VALUES (9, 'b@x', 1, 'E')

INSERT INTO up_people VALUES (9, 'b@x', 1)

INSERT INTO up_people VALUES (9, 'e@x', 1), (10, 'f@x', 1)

UPDATE up_people SET email = 'f@x' WHERE user_id = 9

ALTER TABLE up_staff INHERIT up_people

UPDATE up_people SET email = 'b@x' WHERE user_id = 9

UPDATE up_people SET email = user_id || '@y'

SELECT * FROM up_people ORDER BY user_id, code

ALTER TABLE up_people ALTER COLUMN email TYPE varchar(30)

INSERT INTO up_people VALUES (11, '9@y', 1)

INSERT INTO up_staff VALUES (11, '8@y', 1, 'F')

DROP TABLE up_people CASCADE

--- A foreign key to a table with partitions, over shards.

CREATE TABLE up_days (user_id bigint NOT NULL, day int NOT NULL, code text NOT NULL, UNIQUE (day, code)) PARTITION BY RANGE (day)

CREATE TABLE up_days_1 PARTITION OF up_days FOR VALUES FROM (0) TO (10)

INSERT INTO up_days VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'a')

CREATE TABLE up_notes (user_id bigint, day int, code text, FOREIGN KEY (day, code) REFERENCES up_days (day, code))

INSERT INTO up_notes VALUES (9, 1, 'a'), (8, 1, 'b'), (7, 2, 'a')

INSERT INTO up_notes VALUES (9, 1, 'z')

CREATE TABLE up_days_2 PARTITION OF up_days FOR VALUES FROM (10) TO (20)

DROP TABLE up_notes

DROP TABLE up_days

--- A partition that has a foreign key over shards already.

CREATE TABLE up_cats (user_id bigint, slug text UNIQUE)

CREATE TABLE up_logs (user_id bigint, day int, slug text) PARTITION BY RANGE (day)

CREATE TABLE up_logs_1 (user_id bigint, day int, slug text REFERENCES up_cats (slug))

ALTER TABLE up_logs ATTACH PARTITION up_logs_1 FOR VALUES FROM (0) TO (10)

DROP TABLE up_logs

DROP TABLE IF EXISTS up_logs_1

DROP TABLE up_cats
