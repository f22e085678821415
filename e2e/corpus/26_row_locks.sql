--- Row locks over several shards, with an order and a limit: job queues.

DROP TABLE IF EXISTS lk_jobs, lk_kinds CASCADE

CREATE TABLE lk_jobs (user_id bigint, id int, state text DEFAULT 'new', PRIMARY KEY (user_id, id))

CREATE TABLE lk_kinds (id int PRIMARY KEY, t text)

INSERT INTO lk_jobs (user_id, id) VALUES (1, 5), (2, 3), (3, 8), (4, 1), (5, 2), (6, 7), (7, 4), (8, 6)

INSERT INTO lk_kinds VALUES (1, 'a')

SELECT id, user_id FROM lk_jobs WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED

BEGIN

SELECT id, user_id FROM lk_jobs WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED

UPDATE lk_jobs SET state = 'taken' WHERE user_id = 4 AND id = 1

-- params: new | 3
SELECT user_id, state FROM lk_jobs WHERE state = $1 ORDER BY id LIMIT $2 FOR UPDATE SKIP LOCKED

SELECT * FROM lk_jobs j WHERE id > 100 ORDER BY id LIMIT 3 FOR UPDATE OF j SKIP LOCKED

SELECT id FROM lk_jobs ORDER BY id DESC LIMIT 5 FOR NO KEY UPDATE SKIP LOCKED

SELECT id FROM lk_jobs ORDER BY id DESC FOR UPDATE

SELECT id FROM lk_jobs ORDER BY user_id % 3, id FOR SHARE NOWAIT

SELECT count(*) FROM lk_jobs WHERE state = 'taken'

COMMIT

SELECT j.id, k.t FROM lk_jobs j JOIN lk_kinds k ON k.id = 1 WHERE j.id < 4 ORDER BY j.id FOR UPDATE OF j

SELECT id FROM lk_jobs ORDER BY id LIMIT 0 FOR UPDATE SKIP LOCKED

SELECT id FROM lk_jobs ORDER BY nothing LIMIT 1 FOR UPDATE SKIP LOCKED

SELECT id FROM lk_jobs ORDER BY id LIMIT 1 FOR UPDATE

-- expect: refused
SELECT id FROM lk_jobs ORDER BY id LIMIT 1 FOR UPDATE NOWAIT

-- expect: refused
SELECT id FROM lk_jobs ORDER BY id LIMIT 1 OFFSET 1 FOR UPDATE SKIP LOCKED

SELECT id FROM lk_jobs WHERE user_id = 3 ORDER BY id LIMIT 1 FOR UPDATE

--- A job is taken in one statement.

UPDATE lk_jobs SET state = 'taken' WHERE id = (SELECT id FROM lk_jobs WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING user_id, id, state

-- params: new | 2
UPDATE lk_jobs SET state = 'taken' WHERE (user_id, id) IN (SELECT user_id, id FROM lk_jobs WHERE state = $1 ORDER BY id LIMIT $2 FOR UPDATE SKIP LOCKED) RETURNING id

WITH next AS (SELECT user_id, id FROM lk_jobs WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) UPDATE lk_jobs j SET state = 'w' || next.id FROM next WHERE j.user_id = next.user_id AND j.id = next.id RETURNING j.*

BEGIN

DELETE FROM lk_jobs j USING (SELECT user_id, id FROM lk_jobs WHERE state = 'new' ORDER BY id DESC LIMIT 2 FOR UPDATE SKIP LOCKED) n WHERE j.user_id = n.user_id AND j.id = n.id RETURNING j.id

DELETE FROM lk_jobs WHERE id IN (SELECT id FROM lk_jobs WHERE state = 'taken' FOR UPDATE) RETURNING id

COMMIT

UPDATE lk_jobs SET state = 'taken' WHERE id = (SELECT id FROM lk_jobs WHERE state = 'none' ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING *

SELECT * FROM lk_jobs ORDER BY id

UPDATE lk_jobs SET state = 'taken' WHERE id = (SELECT id FROM lk_jobs WHERE state = 'new' ORDER BY id LIMIT 1 FOR UPDATE)

INSERT INTO lk_jobs (user_id, id) VALUES (11, 1), (12, 2), (13, 1), (13, 3)

INSERT INTO lk_kinds VALUES (2, 'b')

BEGIN

SELECT k.* FROM lk_kinds k JOIN lk_jobs j ON j.id = k.id WHERE j.user_id = 13 ORDER BY k.t FOR UPDATE

UPDATE lk_kinds SET t = 'c' WHERE id = 1

SELECT * FROM lk_kinds k, lk_jobs j WHERE j.id = k.id AND j.user_id IN (11, 12, 13) ORDER BY user_id FOR UPDATE

COMMIT

-- params: 12
SELECT * FROM lk_kinds JOIN lk_jobs USING (id) WHERE user_id = $1 FOR NO KEY UPDATE OF lk_kinds

SELECT count(*) FROM lk_kinds JOIN lk_jobs USING (id) WHERE user_id = 11 FOR UPDATE

DROP TABLE lk_jobs, lk_kinds
