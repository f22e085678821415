--- Errors that the proxy has to give itself, as no shard sees the statement as it was sent.

CREATE TABLE se_notes (id serial, user_id int, topic int)

CREATE SEQUENCE se_tickets

--- A read-only transaction changes no sequence.

BEGIN READ ONLY

-- compare: error
SELECT setval('se_tickets', 500)

ROLLBACK

BEGIN

SET TRANSACTION READ ONLY

-- compare: error
INSERT INTO se_notes (user_id) VALUES (1)

ROLLBACK

BEGIN

SET LOCAL transaction_read_only = true

COMMIT AND CHAIN

-- compare: error
SELECT nextval('se_tickets')

ROLLBACK

SET default_transaction_read_only = on

-- compare: error
SELECT nextval('se_tickets')

BEGIN ISOLATION LEVEL READ COMMITTED, READ WRITE

SELECT nextval('se_tickets')

COMMIT

SELECT currval('se_tickets')

RESET default_transaction_read_only

BEGIN

SAVEPOINT a

SET TRANSACTION READ ONLY

ROLLBACK TO a

SELECT nextval('se_tickets')

INSERT INTO se_notes (user_id, topic) VALUES (1, 1) RETURNING id

COMMIT

--- currval and lastval end with their sequence, but not with its name.

SELECT nextval('se_tickets')

ALTER SEQUENCE se_tickets RENAME TO se_numbers

SELECT lastval()

ALTER SEQUENCE se_numbers RENAME TO se_tickets

DROP SEQUENCE se_tickets

-- compare: error
SELECT lastval()

CREATE SEQUENCE se_tickets

-- compare: error
SELECT currval('se_tickets')

-- compare: error
SELECT lastval()

--- AND CHAIN needs a BEGIN.

INSERT INTO se_notes VALUES (0, 2, 2); COMMIT AND CHAIN

INSERT INTO se_notes VALUES (0, 3, 3); ROLLBACK AND CHAIN

SELECT user_id FROM se_notes

--- REFRESH … CONCURRENTLY

CREATE MATERIALIZED VIEW se_topics AS SELECT topic, count(*) FROM se_notes GROUP BY 1

CREATE MATERIALIZED VIEW se_one AS SELECT 1 AS one WITH NO DATA

REFRESH MATERIALIZED VIEW CONCURRENTLY se_topics

REFRESH MATERIALIZED VIEW CONCURRENTLY se_topics WITH NO DATA

REFRESH MATERIALIZED VIEW CONCURRENTLY se_one

REFRESH MATERIALIZED VIEW se_one

CREATE UNIQUE INDEX ON se_one (one) WHERE one > 0

REFRESH MATERIALIZED VIEW CONCURRENTLY se_one

CREATE UNIQUE INDEX ON se_one (one)

CREATE UNIQUE INDEX ON se_topics (topic)

REFRESH MATERIALIZED VIEW CONCURRENTLY se_one

REFRESH MATERIALIZED VIEW CONCURRENTLY se_topics

SELECT * FROM se_topics

DROP MATERIALIZED VIEW se_topics, se_one

DROP TABLE se_notes

DROP SEQUENCE se_tickets
