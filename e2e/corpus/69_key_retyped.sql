--- A shard key gets a type with other hashes.

DROP TABLE IF EXISTS kr_users, kr_posts, kr_likes, kr_codes, kr_lists CASCADE

CREATE TABLE kr_users (user_id int PRIMARY KEY, email text UNIQUE)

CREATE TABLE kr_posts (id int PRIMARY KEY, user_id int NOT NULL REFERENCES kr_users ON DELETE CASCADE)

CREATE TABLE kr_likes (user_id int, post_id int REFERENCES kr_posts)

INSERT INTO kr_users SELECT i, 'e' || i FROM generate_series(1, 20) i

INSERT INTO kr_posts SELECT i, 1 + i % 20 FROM generate_series(1, 40) i

INSERT INTO kr_likes SELECT nullif(i, 3), i FROM generate_series(1, 10) i

ALTER TABLE kr_likes ALTER user_id TYPE text

SELECT * FROM kr_likes WHERE user_id IN ('1', '2', '7') OR user_id IS NULL ORDER BY post_id

INSERT INTO kr_likes VALUES ('x', 99)

ALTER TABLE kr_likes ALTER user_id TYPE int

ALTER TABLE kr_likes ALTER user_id TYPE bigint USING user_id::bigint + 1

SELECT * FROM kr_likes WHERE user_id IN (2, 3, 8) ORDER BY post_id

ALTER TABLE kr_users ALTER user_id TYPE numeric

SELECT count(*) FROM kr_users JOIN kr_posts USING (user_id)

INSERT INTO kr_posts VALUES (41, 5), (42, 6), (43, 7)

INSERT INTO kr_posts VALUES (44, 99)

DELETE FROM kr_users WHERE user_id = 15

SELECT count(*) FROM kr_posts

ALTER TABLE kr_posts ALTER user_id TYPE numeric(20, 0) USING user_id::numeric(20, 0)

SELECT count(*) FROM kr_users JOIN kr_posts USING (user_id)

INSERT INTO kr_posts VALUES (44, 99)

INSERT INTO kr_posts VALUES (1, 9)

INSERT INTO kr_users VALUES (21, 'e1')

DELETE FROM kr_users WHERE user_id = 16

DELETE FROM kr_users WHERE user_id = 2

SELECT user_id FROM kr_posts WHERE id = 7

ALTER TABLE kr_posts DROP CONSTRAINT kr_posts_user_id_fkey

ALTER TABLE kr_users ALTER user_id TYPE varchar(20) USING user_id::varchar(20)

ALTER TABLE kr_posts ALTER user_id TYPE varchar(20), ALTER user_id SET NOT NULL

ALTER TABLE kr_posts ADD FOREIGN KEY (user_id) REFERENCES kr_users

SELECT email, count(*) FROM kr_users JOIN kr_posts USING (user_id) WHERE user_id = '5' GROUP BY email

SELECT user_id FROM kr_users WHERE email = 'e9'

INSERT INTO kr_posts VALUES (44, '99')

CREATE TABLE kr_codes (id int, user_id char(6))

INSERT INTO kr_codes VALUES (1, '1.4'), (2, '2.5  '), (3, '3'), (4, '4.6')

ALTER TABLE kr_codes ALTER user_id TYPE varchar(30)

SELECT id FROM kr_codes WHERE user_id = '2.5'

-- expect: refused
ALTER TABLE kr_codes ALTER user_id TYPE float8 USING user_id::float8

-- expect: refused
ALTER TABLE kr_codes ALTER user_id TYPE text USING random()::text

ALTER TABLE kr_codes ALTER user_id TYPE numeric USING user_id::numeric

ALTER TABLE kr_codes ALTER user_id TYPE numeric(10, 0)

SELECT id FROM kr_codes WHERE user_id IN (1, 3, 5) ORDER BY id

--- An aggregate over no table is the same on every shard.

CREATE TABLE kr_lists (id int PRIMARY KEY, tags text[])

INSERT INTO kr_lists VALUES (1, '{b,a}'), (2, '{}')

CREATE OR REPLACE FUNCTION kr_json(text[]) RETURNS jsonb LANGUAGE sql AS 'SELECT coalesce(jsonb_agg(x), ''[]'') FROM unnest($1) AS x'

CREATE OR REPLACE FUNCTION kr_texts(j jsonb) RETURNS text[] LANGUAGE sql AS 'SELECT array_agg(value) FROM jsonb_array_elements_text(j)'

CREATE OR REPLACE FUNCTION kr_ids() RETURNS text[] LANGUAGE sql AS 'SELECT array_agg(id::text) FROM (SELECT id FROM kr_lists) l'

ALTER TABLE kr_lists ALTER tags TYPE jsonb USING kr_json(tags)

SELECT * FROM kr_lists ORDER BY id

ALTER TABLE kr_lists ALTER tags TYPE text[] USING kr_texts(tags)

-- expect: refused
ALTER TABLE kr_lists ALTER tags TYPE text[] USING kr_ids()

SELECT * FROM kr_lists ORDER BY id

DROP FUNCTION kr_json, kr_texts, kr_ids

DROP TABLE kr_users, kr_posts, kr_likes, kr_codes, kr_lists
