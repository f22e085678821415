--- The key by which tables live together gets a longer type, in either order.

DROP TABLE IF EXISTS ha_users, ha_projects, ha_tracks, ha_plays, ha_likes, ha_profiles CASCADE

CREATE TABLE ha_users (user_id int PRIMARY KEY)

CREATE TABLE ha_projects (id serial PRIMARY KEY, user_id int NOT NULL REFERENCES ha_users ON DELETE CASCADE)

CREATE TABLE ha_tracks (id int PRIMARY KEY, project_id int NOT NULL REFERENCES ha_projects ON DELETE CASCADE, title text UNIQUE)

CREATE TABLE ha_plays (id int PRIMARY KEY, track_id int NOT NULL REFERENCES ha_tracks ON DELETE CASCADE)

CREATE TABLE ha_likes (user_id int, project_id int REFERENCES ha_projects ON DELETE CASCADE, track_id int REFERENCES ha_tracks ON DELETE CASCADE)

CREATE TABLE ha_profiles (owner int PRIMARY KEY REFERENCES ha_users ON DELETE CASCADE)

INSERT INTO ha_users SELECT generate_series(1, 10)

INSERT INTO ha_profiles SELECT generate_series(1, 10)

INSERT INTO ha_projects SELECT i, 1 + i % 10 FROM generate_series(1, 20) i

INSERT INTO ha_tracks SELECT i, 1 + i % 20, 't' || i FROM generate_series(1, 40) i

INSERT INTO ha_plays SELECT i, 1 + i % 40 FROM generate_series(1, 80) i

INSERT INTO ha_likes SELECT i, i, i FROM generate_series(1, 10) i

ALTER TABLE ha_projects ALTER id TYPE bigint

INSERT INTO ha_tracks VALUES (41, 3, 't41')

ALTER TABLE ha_tracks ALTER project_id TYPE bigint

ALTER TABLE ha_plays ALTER track_id TYPE bigint USING track_id::bigint, ALTER id TYPE bigint USING id::bigint

INSERT INTO ha_plays VALUES (81, 41)

ALTER TABLE ha_tracks ALTER id TYPE bigint USING id::bigint

BEGIN

ALTER TABLE ha_likes ALTER project_id TYPE bigint, ALTER track_id TYPE bigint

ALTER TABLE ha_users ALTER user_id TYPE bigint

ALTER TABLE ha_projects ALTER user_id TYPE bigint

ALTER TABLE ha_profiles ALTER owner TYPE bigint

COMMIT

INSERT INTO ha_users VALUES (5000000000)

INSERT INTO ha_profiles VALUES (5000000000)

INSERT INTO ha_projects VALUES (6000000000, 5000000000)

INSERT INTO ha_tracks VALUES (7000000000, 6000000000, 'big')

INSERT INTO ha_plays VALUES (8000000000, 7000000000)

INSERT INTO ha_likes VALUES (1, 6000000000, 7000000000)

INSERT INTO ha_tracks VALUES (42, 6000000001, 'none')

INSERT INTO ha_tracks VALUES (1, 6000000000, 'twice')

SELECT * FROM ha_plays WHERE track_id IN (7000000000, 41, 2) ORDER BY id

SELECT p.user_id, count(*) FROM ha_projects p JOIN ha_tracks t ON t.project_id = p.id JOIN ha_plays y ON y.track_id = t.id GROUP BY 1 ORDER BY 1

DELETE FROM ha_users WHERE user_id IN (5000000000, 2)

SELECT (SELECT count(*) FROM ha_tracks), (SELECT count(*) FROM ha_plays), (SELECT count(*) FROM ha_likes)

--- A type with other hashes.

ALTER TABLE ha_tracks ALTER id TYPE numeric

SELECT * FROM ha_plays WHERE track_id IN (41, 2) ORDER BY id

INSERT INTO ha_plays VALUES (82, 41), (83, 2)

ALTER TABLE ha_plays ALTER track_id TYPE numeric

SELECT * FROM ha_plays WHERE track_id IN (41, 2) ORDER BY id

INSERT INTO ha_plays VALUES (84, 99)

ALTER TABLE ha_users ALTER user_id TYPE numeric

SELECT * FROM ha_profiles WHERE owner IN (3, 4) ORDER BY 1

ALTER TABLE ha_profiles ALTER owner TYPE numeric

ALTER TABLE ha_projects ALTER user_id TYPE numeric

INSERT INTO ha_profiles VALUES (2)

INSERT INTO ha_projects VALUES (30, 3)

INSERT INTO ha_tracks VALUES (50, 30, 't50')

DELETE FROM ha_users WHERE user_id = 3

SELECT p.user_id, count(*) FROM ha_projects p JOIN ha_tracks t ON t.project_id = p.id GROUP BY 1 ORDER BY 1

SELECT (SELECT count(*) FROM ha_tracks), (SELECT count(*) FROM ha_plays), (SELECT count(*) FROM ha_likes), (SELECT count(*) FROM ha_profiles)

DROP TABLE ha_users, ha_projects, ha_tracks, ha_plays, ha_likes, ha_profiles

--- The foreign key by which a table lives with its parent becomes DEFERRABLE.

CREATE TABLE ha_projects (id int PRIMARY KEY, user_id int NOT NULL)

CREATE TABLE ha_tracks (id int PRIMARY KEY, project_id int NOT NULL REFERENCES ha_projects ON DELETE CASCADE)

CREATE TABLE ha_plays (id int PRIMARY KEY, track_id int NOT NULL REFERENCES ha_tracks ON DELETE CASCADE)

CREATE TABLE ha_likes (id int PRIMARY KEY, project_id int NOT NULL REFERENCES ha_projects ON DELETE CASCADE)

CREATE TABLE ha_profiles (id int PRIMARY KEY, like_id int NOT NULL REFERENCES ha_likes ON DELETE CASCADE)

INSERT INTO ha_projects SELECT i, i FROM generate_series(1, 10) i

INSERT INTO ha_tracks SELECT i, 1 + i % 10 FROM generate_series(1, 20) i

INSERT INTO ha_plays SELECT i, 1 + i % 20 FROM generate_series(1, 40) i

INSERT INTO ha_likes SELECT i, i FROM generate_series(1, 10) i

INSERT INTO ha_profiles SELECT i, i FROM generate_series(1, 10) i

ALTER TABLE ha_tracks ALTER CONSTRAINT ha_tracks_project_id_fkey DEFERRABLE

ALTER TABLE ha_likes DROP CONSTRAINT ha_likes_project_id_fkey, ADD FOREIGN KEY (project_id) REFERENCES ha_projects ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED

SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conname LIKE 'ha\_%fkey' ORDER BY 1

INSERT INTO ha_tracks VALUES (21, 11)

BEGIN

SET CONSTRAINTS ha_tracks_project_id_fkey DEFERRED

INSERT INTO ha_tracks VALUES (21, 11)

INSERT INTO ha_plays VALUES (41, 21)

INSERT INTO ha_likes VALUES (11, 11)

INSERT INTO ha_projects VALUES (11, 11)

COMMIT

INSERT INTO ha_likes VALUES (12, 12)

DELETE FROM ha_projects WHERE id IN (2, 3)

SELECT t.project_id, count(*) FROM ha_tracks t JOIN ha_plays y ON y.track_id = t.id GROUP BY 1 ORDER BY 1

SELECT * FROM ha_likes l JOIN ha_profiles p ON p.like_id = l.id ORDER BY 1

DROP TABLE ha_projects, ha_tracks, ha_plays, ha_likes, ha_profiles
