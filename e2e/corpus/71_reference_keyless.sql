--- Writes of reference tables whose rows no primary key finds. Each user joins with the copy of its own shard.

CREATE TABLE rk_users (user_id bigint PRIMARY KEY, pick int)

INSERT INTO rk_users SELECT generate_series(1, 12)

CREATE TABLE rk_scripts (source int, name text, meta json, at timestamptz, up text GENERATED ALWAYS AS (upper(name)) STORED)

CREATE TABLE rk_sources (id int PRIMARY KEY, name text, r float8)

INSERT INTO rk_sources VALUES (1, 'one'), (2, 'tw"o\'), (3, NULL)

INSERT INTO rk_scripts (source, meta) VALUES (1, '{}'), (1, '{}'), (1, '{ }'), (2, NULL), (3, '[1]'), (4, '2'), (4, '2'), (4, '2')

UPDATE rk_scripts SET name = rk_sources.name FROM rk_sources WHERE rk_scripts.source = rk_sources.id

-- params: 4
UPDATE rk_scripts s SET name = 'n' || (random() * 0)::int WHERE source = $1 OR source = 3 RETURNING *

UPDATE rk_scripts SET at = clock_timestamp() + random() * interval '1 day' WHERE source = 1

SELECT count(DISTINCT at) FROM rk_users, rk_scripts

DELETE FROM rk_scripts WHERE ctid IN (SELECT ctid FROM rk_scripts WHERE source = 4 LIMIT 2) RETURNING source

BEGIN

DELETE FROM rk_scripts WHERE source = 2 AND now() IS NOT NULL

UPDATE rk_scripts SET name = 'none' WHERE random() > 2

COMMIT

SELECT source, name, up, meta::text, count(*) FROM rk_users, rk_scripts GROUP BY 1, 2, 3, 4 ORDER BY 1, 2, 3, 4

--- The statement sets the primary key.

UPDATE rk_sources SET id = id + 10, r = random() WHERE id < 3 RETURNING id

SELECT id, name, count(*), count(DISTINCT r) FROM rk_users, rk_sources GROUP BY 1, 2 ORDER BY 1

--- A sub-query picks one of several rows for each shard key.

CREATE TABLE rk_members (member bigint, organization int, since int)

INSERT INTO rk_members SELECT g / 2, g, g % 2 FROM generate_series(2, 15) g

UPDATE rk_users u SET pick = coalesce((SELECT organization FROM rk_members m WHERE m.member = u.user_id ORDER BY since LIMIT 1), (SELECT id FROM rk_sources WHERE name = 'one' LIMIT 1))

SELECT * FROM rk_users ORDER BY user_id

DROP TABLE rk_users, rk_scripts, rk_sources, rk_members
