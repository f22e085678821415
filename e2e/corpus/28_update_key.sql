--- UPDATE of the shard key: the row goes to the shard of its new key.

DROP TABLE IF EXISTS rk_posts, rk_users, rk_part, rk_ref, rk_text, rk_fk, rk_parent, rk_tree, rk_trig CASCADE

CREATE TYPE rk_mood AS ENUM ('sad', 'ok')

CREATE TABLE rk_users (user_id bigint PRIMARY KEY, name varchar(8) NOT NULL, n int DEFAULT 7 CHECK (n < 1000), twice int GENERATED ALWAYS AS (n * 2) STORED, mood rk_mood, tags text[], j jsonb, b bytea, f float8, at timestamptz DEFAULT '2020-01-01', "Odd "" Name" text)

CREATE TABLE rk_posts (id int GENERATED ALWAYS AS IDENTITY, user_id int NOT NULL, t text, UNIQUE (user_id, id))

INSERT INTO rk_users (user_id, name, n, mood, tags, j, b, f, "Odd "" Name") VALUES (1, 'one', 1, 'ok', '{a,"b c",NULL}', '{"a": [1, "x"]}', '\x00ff', 0.1, ' a,"b"\'), (2, 'two', 2, NULL, NULL, NULL, NULL, 'NaN', ''), (3, 'three', 3, 'sad', '{}', 'null', '', 1e300, NULL), (4, 'four', 4, 'ok', '{""}', '1', NULL, -0.5, '()')

INSERT INTO rk_posts (id, user_id, t) OVERRIDING SYSTEM VALUE VALUES (1, 1, 'a'), (2, 1, 'b'), (3, 2, 'c'), (4, 3, repeat('long', 3000)), (5, 3, 'e'), (6, 4, 'f')

UPDATE rk_users SET user_id = 11 WHERE user_id = 1

UPDATE rk_users SET user_id = 12 WHERE user_id = 11 RETURNING *

UPDATE rk_users SET user_id = 13, name = 'x' WHERE user_id = 12 RETURNING user_id, name, twice, upper(name) AS up

UPDATE rk_users SET user_id = 14, n = n + 1, tags = tags || '{z}', name = 'Y' || name, mood = 'sad', at = DEFAULT, j = '[1]' WHERE user_id = 13 RETURNING *

UPDATE rk_users u SET (user_id, n) = (15, u.n * 2) WHERE u.user_id = 14 AND u.n = 2 RETURNING u.*

UPDATE rk_users SET user_id = 1 WHERE user_id = 15

UPDATE rk_users SET user_id = 1, name = 'same' WHERE user_id = 1 RETURNING name

UPDATE rk_users SET user_id = 99 WHERE user_id = 98

-- params: 31 | 1
UPDATE rk_users SET user_id = $1 WHERE user_id = $2

-- params: 32 | new | 31
UPDATE rk_users SET user_id = $1, name = $2 WHERE user_id = $3 RETURNING *

-- params: 32 | new2 | 32
UPDATE rk_users SET user_id = $1, name = $2 WHERE user_id = $3 RETURNING *

-- params: 32
UPDATE rk_users SET user_id = $1 - 31 WHERE user_id = $1 RETURNING user_id

-- params: 1 | 50 | {p,q} | ok
UPDATE rk_users SET n = $2, user_id = user_id + 40, tags = $3, mood = $4 WHERE user_id = $1 RETURNING user_id, n, tags, mood

UPDATE rk_users SET user_id = 1 WHERE user_id = 41

UPDATE rk_users SET user_id = 2 WHERE user_id = 1

UPDATE rk_users SET user_id = 2 WHERE user_id = 3

UPDATE rk_users SET user_id = 5 WHERE user_id IN (1, 2, 3)

UPDATE rk_users SET user_id = NULL WHERE user_id = 1

UPDATE rk_users SET user_id = 20, name = NULL WHERE user_id = 1

UPDATE rk_users SET user_id = 21, name = 'much too long' WHERE user_id = 1

UPDATE rk_users SET user_id = 22, n = 5000 WHERE user_id = 1

UPDATE rk_users SET user_id = 23, n = 1/0 WHERE user_id = 1

UPDATE rk_users SET user_id = 24, n = 'x' WHERE user_id = 1

UPDATE rk_users SET user_id = 24, n = 1.5 WHERE user_id = 1 RETURNING n

UPDATE rk_users SET user_id = 1, twice = 5 WHERE user_id = 24

UPDATE rk_users SET user_id = 1, twice = DEFAULT WHERE user_id = 24

UPDATE rk_users SET user_id = 24, nosuch = 1 WHERE user_id = 1

UPDATE rk_users SET user_id = 'x' WHERE user_id = 1

UPDATE rk_users SET user_id = 1e30 WHERE user_id = 1

UPDATE rk_users SET user_id = 1::numeric + 24.4 WHERE user_id = 1 RETURNING user_id

UPDATE rk_users SET user_id = 1 WHERE name = 'new2'

SELECT * FROM rk_users ORDER BY user_id

UPDATE rk_users SET user_id = user_id + 100

UPDATE rk_users SET user_id = user_id - 50, n = n + user_id WHERE n < 100 RETURNING user_id, n

UPDATE rk_users SET user_id = user_id + 1 WHERE user_id IN (53, 99)

UPDATE rk_users SET user_id = -user_id WHERE user_id > 0 AND false

UPDATE rk_users SET user_id = -user_id

SELECT user_id, name, n, twice FROM rk_users ORDER BY 1

UPDATE rk_posts SET user_id = 7 WHERE user_id = 3

UPDATE rk_posts SET user_id = 8 WHERE id = 4 RETURNING id, user_id, length(t)

UPDATE rk_posts SET user_id = 9 WHERE user_id IN (1, 2) AND t <> 'b' RETURNING id, t, user_id

UPDATE rk_posts p SET user_id = 2147483648 WHERE user_id = 9

UPDATE rk_posts p SET user_id = p.id, t = t || p.user_id WHERE p.id < 4 RETURNING p.*

UPDATE rk_posts SET user_id = 5 WHERE EXISTS (SELECT 1 FROM rk_users u WHERE u.user_id = rk_posts.user_id)

UPDATE public.rk_posts SET user_id = 6 WHERE rk_posts.user_id = 1 RETURNING rk_posts.id

-- expect: refused
UPDATE rk_posts SET id = DEFAULT, user_id = 1 WHERE user_id = 99999

UPDATE rk_posts SET id = 5, user_id = 1 WHERE user_id = 6

SELECT id, user_id, left(t, 5) FROM rk_posts ORDER BY id

BEGIN

UPDATE rk_posts SET user_id = 1001 WHERE id = 1

SELECT id, user_id FROM rk_posts WHERE user_id = 1001

SAVEPOINT a

UPDATE rk_posts SET user_id = 1002 WHERE user_id = 1001 RETURNING id

ROLLBACK TO a

SELECT id, user_id FROM rk_posts WHERE user_id IN (1001, 1002)

UPDATE rk_posts SET user_id = 1003, id = 'x' WHERE user_id = 1001

SELECT 1

ROLLBACK

SELECT count(*), min(user_id), max(user_id) FROM rk_posts

UPDATE rk_posts SET user_id = 2001 WHERE id = 1; UPDATE rk_posts SET user_id = 2002 WHERE user_id = 2001 RETURNING id; SELECT count(*) FROM rk_posts WHERE user_id = 2001

CREATE TABLE rk_part (user_id int, k int, t text, PRIMARY KEY (user_id, k)) PARTITION BY LIST (k)

CREATE TABLE rk_part1 PARTITION OF rk_part FOR VALUES IN (1)

CREATE TABLE rk_part2 PARTITION OF rk_part FOR VALUES IN (2)

INSERT INTO rk_part VALUES (1, 1, 'a'), (1, 2, 'b'), (2, 1, 'c'), (2, 2, 'd'), (3, 1, 'e'), (4, 2, 'f')

UPDATE rk_part SET user_id = user_id + 10, t = t || k WHERE k = 1 RETURNING *

UPDATE rk_part SET user_id = 30, k = 3 - k WHERE user_id = 1 RETURNING *

UPDATE rk_part SET user_id = 31, k = 3 WHERE user_id = 2

UPDATE rk_part1 SET user_id = 32 WHERE user_id = 11 RETURNING *

UPDATE rk_part1 SET user_id = 33, k = 2 WHERE user_id = 32

SELECT tableoid::regclass::text, * FROM rk_part WHERE user_id = 30

SELECT * FROM rk_part ORDER BY user_id, k

CREATE TABLE rk_text (user_id varchar(5) PRIMARY KEY, t char(3))

INSERT INTO rk_text VALUES ('a', 'x'), ('b', 'y'), ('ü', 'z')

UPDATE rk_text SET user_id = user_id || 'é' RETURNING *

UPDATE rk_text SET user_id = 'c    ' || '  ', t = upper(t) WHERE user_id = 'aé'

UPDATE rk_text SET user_id = 'toolong' WHERE user_id = 'bé'

UPDATE rk_text SET user_id = t WHERE user_id = 'bé' RETURNING user_id, length(user_id)

SELECT user_id, length(user_id), t FROM rk_text ORDER BY t

SET client_encoding = latin1

UPDATE rk_text SET user_id = 'plain' WHERE t = 'z'

-- expect: refused
UPDATE rk_text SET user_id = chr(233) || left(user_id, 2)

RESET client_encoding

--- Foreign keys that hold or act there too.

CREATE TABLE rk_ref (id int PRIMARY KEY)

INSERT INTO rk_ref VALUES (1), (2)

CREATE TABLE rk_parent (user_id int PRIMARY KEY, r int REFERENCES rk_ref)

CREATE TABLE rk_fk (user_id int REFERENCES rk_parent, id int, PRIMARY KEY (user_id, id))

INSERT INTO rk_parent VALUES (1, 1), (2, 2), (3, NULL)

INSERT INTO rk_fk VALUES (1, 1), (1, 2)

UPDATE rk_parent SET user_id = 10 WHERE user_id = 2 RETURNING *

UPDATE rk_parent SET user_id = 11 WHERE user_id = 1

UPDATE rk_parent SET user_id = 12, r = 3 WHERE user_id = 3

UPDATE rk_fk SET user_id = 10 WHERE id = 1 RETURNING *

UPDATE rk_fk SET user_id = 77 WHERE id = 1

UPDATE rk_fk SET user_id = 10

CREATE TABLE rk_tree (user_id int, id int, up int, PRIMARY KEY (user_id, id), FOREIGN KEY (user_id, up) REFERENCES rk_tree ON DELETE CASCADE)

INSERT INTO rk_tree VALUES (1, 1, NULL), (1, 2, 1)

-- expect: refused
UPDATE rk_tree SET user_id = user_id + 7

CREATE TABLE rk_trig (user_id int PRIMARY KEY, t text)

INSERT INTO rk_trig VALUES (1, 'a'), (2, 'b')

CREATE FUNCTION rk_touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.t := NEW.t || ''!''; RETURN NEW; END'

CREATE TRIGGER touch BEFORE UPDATE ON rk_trig FOR EACH ROW EXECUTE FUNCTION rk_touch()

UPDATE rk_trig SET user_id = 1 WHERE user_id = 1 RETURNING *

-- expect: refused
UPDATE rk_trig SET user_id = user_id + 1000

-- expect: refused
UPDATE rk_posts SET user_id = (SELECT max(user_id) FROM rk_users) WHERE user_id = 8

-- expect: refused
UPDATE rk_posts SET user_id = (random() * 100000)::int

WITH w AS (UPDATE rk_posts SET user_id = 12345 WHERE user_id = 8 RETURNING id) SELECT * FROM w

DROP TABLE rk_posts, rk_users, rk_part, rk_ref, rk_text, rk_fk, rk_parent, rk_tree, rk_trig CASCADE

DROP FUNCTION rk_touch()

DROP TYPE rk_mood

--- a DEFERRABLE constraint is checked when all rows have moved

CREATE TABLE uk_chairs (id int PRIMARY KEY, user_id int CONSTRAINT uk_one_each UNIQUE DEFERRABLE, rank int UNIQUE DEFERRABLE)

CREATE TABLE uk_legs (chair_id int NOT NULL REFERENCES uk_chairs ON DELETE CASCADE)

INSERT INTO uk_chairs SELECT g, g, g FROM generate_series(1, 12) g

INSERT INTO uk_legs SELECT id FROM uk_chairs

UPDATE uk_chairs SET user_id = user_id + 1

UPDATE uk_chairs SET user_id = 15 - user_id, rank = 13 - rank RETURNING *

UPDATE uk_chairs SET user_id = user_id + 1 WHERE user_id < 13 RETURNING *

BEGIN

UPDATE uk_chairs SET user_id = user_id - 1

INSERT INTO uk_chairs VALUES (20, 5, 20)

ROLLBACK

BEGIN

SET CONSTRAINTS uk_one_each DEFERRED

UPDATE uk_chairs SET user_id = user_id + 1 WHERE user_id < 13

DELETE FROM uk_chairs WHERE id = 1

COMMIT

SELECT * FROM uk_chairs c JOIN uk_legs l ON l.chair_id = c.id ORDER BY id

DROP TABLE uk_legs, uk_chairs
