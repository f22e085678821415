--- Foreign keys over shards: keys that are known or missing within a transaction, new columns, and other names.

CREATE TABLE fk69_p (id int PRIMARY KEY, user_id int)

CREATE TABLE fk69_c (id int, user_id int, p int CONSTRAINT fk69_to REFERENCES fk69_p, n int CHECK (n > 0))

INSERT INTO fk69_p SELECT g, g FROM generate_series(1, 12) g

INSERT INTO fk69_c VALUES (1, 7, 1)

--- A known key, a missing one, and errors of other kinds

BEGIN

INSERT INTO fk69_c VALUES (2, 7, 1) RETURNING *

SAVEPOINT a

INSERT INTO fk69_c VALUES (3, 7, 1, 0)

ROLLBACK TO a

INSERT INTO fk69_c VALUES (4, 8, 1), (5, 8, 2) RETURNING *

UPDATE fk69_c SET p = 3 WHERE user_id = 7 AND id = 2

COMMIT

BEGIN

UPDATE fk69_c SET p = 4 WHERE user_id = 7 AND id = 2 RETURNING p

COMMIT

BEGIN

INSERT INTO fk69_c VALUES (6, 7, 1)

INSERT INTO fk69_c VALUES (7, 7, 99)

SELECT 1

COMMIT

-- protocol: simple
INSERT INTO fk69_c VALUES (8, 9, 1); INSERT INTO fk69_c VALUES (9, 9, 5); INSERT INTO fk69_c VALUES (10, 9, 5)

SELECT * FROM fk69_c

--- Foreign keys that wait for the end of the transaction

CREATE TABLE fk69_late (user_id int, p int REFERENCES fk69_p DEFERRABLE INITIALLY DEFERRED)

CREATE TABLE fk69_may (user_id int, p int REFERENCES fk69_p DEFERRABLE)

BEGIN

INSERT INTO fk69_late VALUES (1, 6)

COMMIT

BEGIN

SET CONSTRAINTS ALL DEFERRED

INSERT INTO fk69_may VALUES (1, 7)

COMMIT

DROP TABLE fk69_late, fk69_may

--- What is in the way of such a foreign key

-- expect: refused
ALTER TABLE fk69_p ADD CONSTRAINT fk69_to CHECK (id > 0)

-- expect: refused
ALTER TABLE fk69_p ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY

CREATE TABLE fk69_forced (id int PRIMARY KEY, user_id int)

ALTER TABLE fk69_forced ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY

-- expect: refused
CREATE TABLE fk69_on (user_id int, id int REFERENCES fk69_forced)

DROP TABLE fk69_forced

ALTER TABLE fk69_p DROP COLUMN id

ALTER TABLE fk69_p DROP CONSTRAINT fk69_p_pkey

--- New columns with a default

ALTER TABLE fk69_c ADD a int DEFAULT NULL REFERENCES fk69_p ON DELETE SET NULL

ALTER TABLE fk69_c ADD b int DEFAULT 9 CONSTRAINT fk69_b REFERENCES fk69_p DEFERRABLE INITIALLY DEFERRED NOT NULL, ADD c int REFERENCES fk69_p

ALTER TABLE fk69_c ADD d int DEFAULT 99 REFERENCES fk69_p

ALTER TABLE fk69_c ADD IF NOT EXISTS a int DEFAULT 99 REFERENCES fk69_p

SELECT conname, condeferrable, condeferred, convalidated FROM pg_constraint WHERE conrelid = 'fk69_c'::regclass AND contype = 'f'

SELECT id, a, b, c FROM fk69_c

DELETE FROM fk69_p WHERE id = 9

--- The key of the parent gets another name

ALTER TABLE fk69_p RENAME id TO pid

UPDATE fk69_p SET user_id = user_id + 1

DELETE FROM fk69_p WHERE pid = 1

INSERT INTO fk69_c (id, user_id, p) VALUES (20, 3, 10)

SELECT * FROM fk69_p

DROP TABLE fk69_c, fk69_p

CREATE TABLE renamed_parents (user_id int NOT NULL, id int PRIMARY KEY)

CREATE TABLE renamed_children (user_id int, parent int REFERENCES renamed_parents)

INSERT INTO renamed_parents VALUES (1, 1), (4, 2)

INSERT INTO renamed_children VALUES (3, 1), (5, 2)

ALTER TABLE renamed_parents RENAME id TO number

ALTER TABLE renamed_parents DROP COLUMN user_id

INSERT INTO renamed_children VALUES (3, 7)

DROP TABLE renamed_children, renamed_parents
