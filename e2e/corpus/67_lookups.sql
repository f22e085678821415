--- Look-ups by indexes with expressions, conditions, several columns, and types that a shard hashes.

DROP TABLE IF EXISTS lk_users, lk_posts CASCADE

CREATE EXTENSION IF NOT EXISTS citext

CREATE TABLE lk_users (user_id bigint PRIMARY KEY, email varchar(40), nick text, state text, gone bool, ci citext UNIQUE, born date UNIQUE, seen timestamptz UNIQUE, token bytea UNIQUE, team int, day date, data jsonb, mail text UNIQUE, UNIQUE (team, day))

CREATE UNIQUE INDEX lk_email ON lk_users (lower(email))

CREATE UNIQUE INDEX lk_nick ON lk_users (nick) WHERE state = 'on' AND NOT gone

CREATE UNIQUE INDEX lk_data ON lk_users ((data->>'id'))

INSERT INTO lk_users SELECT i, 'U' || i || '@x', 'n' || i % 4, CASE WHEN i <= 8 THEN 'on' ELSE 'off' END, i > 4, 'Ci' || i, date '2020-01-01' + i, timestamptz '2020-01-01 00:00+00' + i * interval '1 day', int4send(i), i % 3, date '2021-01-01' + i / 3, jsonb_build_object('id', i, 'other', i % 2), 'm' || i FROM generate_series(1, 12) i

CREATE TABLE lk_posts (user_id bigint, n int, author text, editor int, PRIMARY KEY (user_id, n))

INSERT INTO lk_posts VALUES (3, 1, 'm1', 2), (3, 2, 'm5', 5), (3, 3, NULL, NULL), (3, 4, 'no "one\', 99), (3, 5, 'm1', 7), (4, 1, 'm2', 1), (5, 1, NULL, NULL)

SELECT user_id FROM lk_users u WHERE lower(email) = 'u3@x' ORDER BY 1

SELECT user_id FROM lk_users u WHERE lower(email) = 'U3@x' ORDER BY 1

SELECT user_id FROM lk_users u WHERE lower(email) = lower('U4@X') ORDER BY 1

SELECT user_id FROM lk_users u WHERE lower('U5@X') = lower(u.email) ORDER BY 1

SELECT user_id FROM lk_users u WHERE upper(email) = 'U5@X' ORDER BY 1

SELECT user_id FROM lk_users u WHERE lower(email) IN ('u1@x', lower('U2@x'), NULL, 'it''s') ORDER BY 1

-- params: U6@X
SELECT user_id FROM lk_users u WHERE lower(email) = lower($1) ORDER BY 1

-- params: {u1@x,u7@x}
SELECT user_id FROM lk_users u WHERE lower(email) = ANY ($1) ORDER BY 1

SELECT user_id FROM lk_users u WHERE nick = 'n1' AND state = 'on' AND NOT gone ORDER BY 1

SELECT user_id FROM lk_users u WHERE nick = 'n1' AND state = 'off' AND NOT gone ORDER BY 1

SELECT user_id FROM lk_users u WHERE nick = 'n2' AND state = 'on' AND gone = false ORDER BY 1

SELECT user_id FROM lk_users u WHERE nick = 'n2' AND state = 'on' AND gone = true ORDER BY 1

SELECT user_id FROM lk_users u WHERE nick = 'n2' AND state = 'on' ORDER BY 1

SELECT user_id FROM lk_users u WHERE nick = 'n2' AND (state = 'on' AND NOT gone OR gone) ORDER BY 1

SELECT user_id FROM lk_users u WHERE data->>'id' = '1' ORDER BY 1

SELECT user_id FROM lk_users u WHERE data->>'other' = '1' ORDER BY 1

SELECT user_id FROM lk_users u WHERE ci = 'CI7' ORDER BY 1

SELECT user_id FROM lk_users u WHERE ci = 'Ci7'::text ORDER BY 1

SELECT user_id FROM lk_users u WHERE ci IN ('ci1', 'CI2', 'cI3') ORDER BY 1

-- params: cI9
SELECT user_id FROM lk_users u WHERE ci = $1 ORDER BY 1

SELECT user_id FROM lk_users u WHERE born = '2020-01-05' ORDER BY 1

SELECT user_id FROM lk_users u WHERE born = date '2020-01-06' ORDER BY 1

SELECT user_id FROM lk_users u WHERE born = timestamp '2020-01-07 00:00' ORDER BY 1

SELECT user_id FROM lk_users u WHERE born = NULL ORDER BY 1

-- params: {2020-01-02,2020-01-09}
SELECT user_id FROM lk_users u WHERE born = ANY ($1) ORDER BY 1

SELECT user_id FROM lk_users u WHERE seen = '2020-01-03 02:00+02' ORDER BY 1

SELECT user_id FROM lk_users u WHERE token = '\x00000004' ORDER BY 1

SELECT user_id FROM lk_users u WHERE token = decode('00000005', 'hex') ORDER BY 1

SELECT user_id FROM lk_users u WHERE team IN (0, 1) AND day IN ('2021-01-02', '2021-01-03') ORDER BY 1

-- params: 2 | 2021-01-02
SELECT user_id FROM lk_users u WHERE team = $1 AND day = $2 ORDER BY 1

SELECT user_id FROM lk_users u WHERE mail = lower('M8') ORDER BY 1

SELECT p.n, u.user_id FROM lk_posts p LEFT JOIN lk_users u ON u.nick = 'n1' WHERE p.user_id = 4 AND u.state = 'on' AND NOT u.gone ORDER BY 1, 2

SELECT p.n, u.user_id FROM lk_users u LEFT JOIN lk_posts p ON lower(u.email) = 'u4@x' AND p.user_id = u.user_id ORDER BY 2, 1

SELECT user_id FROM (SELECT * FROM lk_users ORDER BY user_id LIMIT 2) u WHERE lower(email) = 'u5@x'

BEGIN

UPDATE lk_users SET ci = 'New' WHERE lower(email) = lower('U2@x') RETURNING user_id

SELECT user_id FROM lk_users WHERE ci = 'NEW'

DELETE FROM lk_users WHERE born = '2020-01-13' RETURNING user_id

COMMIT

BEGIN ISOLATION LEVEL REPEATABLE READ

UPDATE lk_users SET state = 'x' WHERE ci = 'ci11' RETURNING user_id

INSERT INTO lk_users (user_id, mail) VALUES (40, 'm1') ON CONFLICT (mail) DO UPDATE SET data = NULL RETURNING user_id

COMMIT

--- Joins that pass their values on.

SELECT p.n, u.user_id FROM (SELECT 1) o, lk_posts p JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 3 ORDER BY 1, 2

SELECT p.n, u.user_id FROM lk_users u JOIN lk_posts p ON u.user_id = p.editor AND p.user_id = 3 ORDER BY 1, 2

SELECT p.n, u.user_id FROM (SELECT 1) o, lk_posts p LEFT JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 3 ORDER BY 1, 2

SELECT p.n, u.user_id FROM lk_users u LEFT JOIN lk_posts p ON u.user_id = p.editor AND p.user_id = 3 ORDER BY 1, 2

SELECT p.n, u.user_id FROM (SELECT 1) o, lk_posts p RIGHT JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 3 ORDER BY 1, 2

SELECT p.n, u.user_id FROM lk_users u RIGHT JOIN lk_posts p ON u.user_id = p.editor AND p.user_id = 3 ORDER BY 1, 2

SELECT p.n, u.user_id FROM (SELECT 1) o, lk_posts p FULL JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 3 ORDER BY 1, 2

SELECT p.n, u.user_id FROM lk_users u FULL JOIN lk_posts p ON u.user_id = p.editor AND p.user_id = 3 ORDER BY 1, 2

-- params: 3 | off
SELECT p.n, u.user_id FROM lk_posts p JOIN lk_users u ON u.mail = p.author AND u.state <> $2 WHERE p.user_id = $1 ORDER BY 1, 2

SELECT p.n, u.user_id FROM lk_posts p LEFT JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 5

SELECT p.n, u.user_id FROM lk_posts p LEFT JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 77

SELECT p.n, u.user_id FROM lk_posts p LEFT JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 3 AND u.user_id IS NULL ORDER BY 1

SELECT p.n, a.user_id, e.mail FROM lk_posts p LEFT JOIN lk_users a ON a.mail = p.author LEFT JOIN lk_users e ON e.user_id = p.editor WHERE p.user_id = 3 ORDER BY 1

SELECT p.n, q.user_id, q.n FROM lk_posts q, lk_users u, lk_posts p WHERE q.editor = u.user_id AND u.mail = p.author AND p.user_id = 3 ORDER BY 1, 2, 3

SELECT p.n, u.user_id FROM lk_posts p JOIN lk_users u ON u.mail = p.author OR u.user_id = p.editor WHERE p.user_id = 3 ORDER BY 1, 2

SELECT (SELECT count(*) FROM (SELECT u.user_id, u.mail FROM lk_users u) x), count(*) FROM lk_posts p JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 3

SELECT user_id FROM lk_users WHERE mail IN (SELECT author FROM lk_posts WHERE user_id = 3) ORDER BY 1

SELECT user_id FROM lk_users WHERE mail NOT IN (SELECT author FROM lk_posts WHERE user_id = 4) ORDER BY 1

SELECT user_id FROM lk_users WHERE mail IN (SELECT author FROM lk_posts WHERE user_id IN (3, 4) ORDER BY n DESC, user_id LIMIT 4) ORDER BY 1

SELECT user_id FROM lk_users WHERE user_id IN (SELECT editor FROM lk_posts WHERE user_id IN (3, 4) GROUP BY editor) ORDER BY 1

SELECT user_id FROM lk_users WHERE mail = (SELECT author FROM lk_posts WHERE user_id = 4)

SELECT user_id FROM lk_users WHERE mail = (SELECT author FROM lk_posts WHERE user_id = 3)

SELECT user_id FROM lk_users u WHERE mail IN (SELECT author FROM lk_posts WHERE user_id = 3 AND editor = u.user_id) ORDER BY 1

INSERT INTO lk_posts SELECT 6, p.n, u.mail, 1 FROM lk_posts p JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 3

BEGIN

SELECT p.n, u.user_id FROM lk_posts p JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 6 ORDER BY 1

COMMIT

BEGIN ISOLATION LEVEL REPEATABLE READ

SELECT p.n, u.user_id FROM lk_posts p JOIN lk_users u ON u.mail = p.author WHERE p.user_id = 6 ORDER BY 1

COMMIT

DROP TABLE lk_users, lk_posts
