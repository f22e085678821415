--- Tables whose place the rules do not give, and comments on the foreign keys that say where rows are.

DROP TABLE IF EXISTS cp_users, cp_projects, cp_tracks, cp_likes, cp_orders, cp_items, cp_notes, cp_logs, cp_floats, cp_moods, cp_session CASCADE

DROP TYPE IF EXISTS cp_mood

CREATE TABLE cp_users (user_id int PRIMARY KEY)

CREATE TABLE cp_projects (id int PRIMARY KEY, creator_user_id int NOT NULL)

CREATE TABLE cp_tracks (id int PRIMARY KEY, project_id int NOT NULL REFERENCES cp_projects ON DELETE CASCADE)

CREATE TABLE cp_likes (user_id int NOT NULL, early int REFERENCES cp_projects DEFERRABLE, plain int REFERENCES cp_projects)

INSERT INTO cp_users SELECT generate_series(1, 8)

INSERT INTO cp_projects SELECT g, g FROM generate_series(1, 8) g

INSERT INTO cp_tracks SELECT g, g % 8 + 1 FROM generate_series(1, 24) g

SELECT conname, obj_description(oid, 'pg_constraint') FROM pg_constraint WHERE conname ~ '^cp_.*fkey' ORDER BY 1

COMMENT ON CONSTRAINT cp_tracks_project_id_fkey ON cp_tracks IS 'mine, it''s'

COMMENT ON CONSTRAINT cp_likes_early_fkey ON cp_likes IS 'may wait'

COMMENT ON CONSTRAINT cp_likes_plain_fkey ON cp_likes IS 'DEFERRABLE'

ALTER TABLE cp_tracks ADD COLUMN title text

SELECT count(*), sum(id) FROM cp_tracks

SELECT conname, condeferrable, obj_description(oid, 'pg_constraint'), obj_description(oid) FROM pg_constraint WHERE conname ~ '^cp_.*fkey' ORDER BY 1

ALTER TABLE cp_likes ALTER CONSTRAINT cp_likes_early_fkey NOT DEFERRABLE

COMMENT ON CONSTRAINT cp_tracks_project_id_fkey ON cp_tracks IS NULL

SELECT c.conname, c.condeferrable, d.description FROM pg_constraint c LEFT JOIN pg_description d ON d.objoid = c.oid WHERE c.conname ~ '^cp_.*fkey' ORDER BY 1

CREATE TABLE cp_notes (id int PRIMARY KEY, user_id int REFERENCES cp_users ON DELETE SET NULL, project_id int NOT NULL REFERENCES cp_projects ON DELETE CASCADE)

INSERT INTO cp_notes SELECT g, g % 8 + 1, g % 5 + 1 FROM generate_series(1, 16) g

CREATE TABLE cp_orders (id int PRIMARY KEY, user_id int)

CREATE TABLE cp_items (id int PRIMARY KEY, order_id int NOT NULL REFERENCES cp_orders ON DELETE CASCADE)

CREATE TABLE cp_logs (id int PRIMARY KEY)

INSERT INTO cp_orders SELECT g, nullif(g % 9, 0) FROM generate_series(1, 18) g

INSERT INTO cp_items SELECT g, g % 18 + 1 FROM generate_series(1, 36) g

ALTER TABLE cp_orders ADD FOREIGN KEY (user_id) REFERENCES cp_users ON DELETE SET NULL ON UPDATE CASCADE

ALTER TABLE cp_logs ADD COLUMN user_id int REFERENCES cp_users ON DELETE SET NULL

INSERT INTO cp_logs SELECT g, g FROM generate_series(1, 8) g

INSERT INTO cp_orders VALUES (99, 99)

DELETE FROM cp_users WHERE user_id IN (2, 3, 4)

SELECT o.id, o.user_id, count(i.id) FROM cp_orders o JOIN cp_items i ON i.order_id = o.id GROUP BY 1, 2 ORDER BY 1

SELECT * FROM cp_notes ORDER BY id

SELECT * FROM cp_logs ORDER BY id

CREATE TYPE cp_mood AS ENUM ('low', 'high')

CREATE TABLE cp_moods (id int, user_id cp_mood)

CREATE TABLE cp_floats (user_id float8, creator_user_id int)

INSERT INTO cp_moods VALUES (1, 'low'), (2, 'high')

INSERT INTO cp_floats SELECT g / 2.0, g FROM generate_series(1, 8) g

SELECT * FROM cp_moods, cp_floats WHERE cp_floats.user_id > 2 ORDER BY 1, 3

CREATE TABLE cp_session (sid varchar NOT NULL COLLATE "default", sess json NOT NULL, expire timestamp(6) NOT NULL)

ALTER TABLE cp_session ADD PRIMARY KEY (sid)

INSERT INTO cp_session SELECT 's' || g, '{}', '2030-01-01' FROM generate_series(1, 8) g

INSERT INTO cp_session VALUES ('s1', '[]', '2020-01-01') ON CONFLICT (sid) DO UPDATE SET expire = excluded.expire

-- params: {} | 2000000000 | s2
INSERT INTO cp_session (sess, expire, sid) SELECT $1, to_timestamp($2), $3 ON CONFLICT (sid) DO UPDATE SET sess = $1, expire = to_timestamp($2) RETURNING sid

-- params: 77
INSERT INTO cp_users SELECT $1 RETURNING *

-- params: 78
INSERT INTO cp_users SELECT $1 WHERE NOT EXISTS (SELECT FROM cp_users WHERE user_id = 5) RETURNING *

SELECT * FROM cp_users WHERE user_id = 77

DELETE FROM cp_session WHERE expire < '2025-01-01'

SELECT sid FROM cp_session ORDER BY 1

DROP TABLE cp_users, cp_projects, cp_tracks, cp_likes, cp_orders, cp_items, cp_notes, cp_logs, cp_floats, cp_moods, cp_session CASCADE

DROP TYPE cp_mood
