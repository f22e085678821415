--- ON UPDATE CASCADE onto shard keys: the rows that follow change their shard, too.

DROP TABLE IF EXISTS kc_users, kc_posts, kc_tags, kc_drafts, kc_edits, kc_profiles, kc_likes, kc_bills CASCADE

CREATE TABLE kc_users (user_id int PRIMARY KEY, email text UNIQUE, invited_by int REFERENCES kc_users ON UPDATE CASCADE)

CREATE TABLE kc_posts (id int PRIMARY KEY, user_id int NOT NULL REFERENCES kc_users ON DELETE CASCADE ON UPDATE CASCADE, UNIQUE (user_id, id))

CREATE TABLE kc_tags (user_id int, post_id int, tag text, FOREIGN KEY (user_id, post_id) REFERENCES kc_posts (user_id, id) ON UPDATE CASCADE ON DELETE CASCADE)

CREATE TABLE kc_drafts (id int PRIMARY KEY, post_id int NOT NULL REFERENCES kc_posts ON DELETE CASCADE ON UPDATE CASCADE)

CREATE TABLE kc_edits (id int PRIMARY KEY, draft_id int NOT NULL REFERENCES kc_drafts ON DELETE CASCADE ON UPDATE CASCADE)

CREATE TABLE kc_profiles (owner int PRIMARY KEY REFERENCES kc_users ON DELETE CASCADE ON UPDATE CASCADE)

CREATE TABLE kc_likes (user_id int REFERENCES kc_users ON DELETE CASCADE ON UPDATE CASCADE, post_id int REFERENCES kc_posts ON DELETE CASCADE ON UPDATE CASCADE, draft_id int REFERENCES kc_drafts ON DELETE SET NULL)

CREATE TABLE kc_bills (user_id int REFERENCES kc_users ON DELETE CASCADE)

INSERT INTO kc_users SELECT i, 'e' || i, nullif(i / 2, 0) FROM generate_series(1, 12) i

INSERT INTO kc_posts SELECT i, 1 + i % 12 FROM generate_series(1, 24) i

INSERT INTO kc_tags SELECT user_id, id, 't' || id FROM kc_posts

INSERT INTO kc_drafts SELECT i, 1 + i % 24 FROM generate_series(1, 30) i

INSERT INTO kc_edits SELECT i, 1 + i % 30 FROM generate_series(1, 40) i

INSERT INTO kc_profiles SELECT generate_series(1, 12)

INSERT INTO kc_likes SELECT i, 2 * i, i FROM generate_series(1, 12) i

INSERT INTO kc_bills VALUES (12)

UPDATE kc_users SET user_id = 101 WHERE user_id = 1 RETURNING user_id, email

UPDATE kc_users SET user_id = 102, email = 'new' WHERE email = 'e2'

UPDATE kc_users SET user_id = user_id + 1000 WHERE user_id BETWEEN 3 AND 11

--- The new key is taken; a foreign key without an action is in the way.

UPDATE kc_users SET user_id = 1003 WHERE user_id = 101

UPDATE kc_users SET user_id = 1004 WHERE user_id = 101 RETURNING email

UPDATE kc_users SET user_id = 1005 WHERE user_id = 101

UPDATE kc_users SET user_id = 13 WHERE user_id = 12

UPDATE kc_users SET user_id = 14 WHERE user_id = 12

BEGIN

UPDATE kc_users SET user_id = user_id + 7 WHERE user_id IN (101, 102)

SELECT id FROM kc_posts WHERE user_id = 108 ORDER BY id

ROLLBACK

--- All rows are found by their keys and unique values.

SELECT * FROM kc_users ORDER BY user_id

SELECT user_id FROM kc_users WHERE email IN ('e1', 'e2', 'new', 'e7') ORDER BY 1

SELECT * FROM kc_posts WHERE id IN (1, 2, 3, 4, 5, 12) ORDER BY id

SELECT * FROM kc_tags WHERE user_id IN (1, 101, 102, 1003, 1004, 1005) ORDER BY post_id

SELECT * FROM kc_edits WHERE draft_id IN (1, 2, 3, 4, 5, 11) ORDER BY id

SELECT * FROM kc_profiles WHERE owner IN (1, 101, 102, 1003, 1004, 1005) ORDER BY 1

SELECT p.user_id, count(*) FROM kc_posts p JOIN kc_drafts d ON d.post_id = p.id JOIN kc_edits e ON e.draft_id = d.id GROUP BY 1 ORDER BY 1

--- The foreign keys hold as before.

INSERT INTO kc_users VALUES (50, 'e50', 1)

INSERT INTO kc_users VALUES (50, 'e50', 101)

DELETE FROM kc_users WHERE user_id = 1003

DELETE FROM kc_users WHERE user_id IN (1007, 1008, 1009, 1011)

SELECT * FROM kc_likes ORDER BY user_id

SELECT (SELECT count(*) FROM kc_posts), (SELECT count(*) FROM kc_tags), (SELECT count(*) FROM kc_drafts), (SELECT count(*) FROM kc_edits), (SELECT count(*) FROM kc_profiles)

--- A trigger would take the move for a DELETE and an INSERT.

CREATE TRIGGER kc_same BEFORE UPDATE ON kc_tags FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()

-- expect: refused
UPDATE kc_users SET user_id = user_id + 5000 WHERE user_id > 100

DROP TABLE kc_users, kc_posts, kc_tags, kc_drafts, kc_edits, kc_profiles, kc_likes, kc_bills
