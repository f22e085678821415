-- A row of a single table that a foreign key refuses uses one number of its sequence, as in PostgreSQL.

DROP TABLE IF EXISTS oban_jobs, gap_users CASCADE

CREATE TABLE gap_users (user_id int PRIMARY KEY)

INSERT INTO gap_users SELECT generate_series(1, 8)

CREATE TABLE oban_jobs (id serial PRIMARY KEY, owner int REFERENCES gap_users)

INSERT INTO oban_jobs (owner) VALUES (99)

INSERT INTO oban_jobs (owner) VALUES (1) RETURNING id

-- params: 98 | 2
INSERT INTO oban_jobs (owner) VALUES ($1), ($2)

INSERT INTO oban_jobs (owner) VALUES (2) RETURNING id

BEGIN

INSERT INTO oban_jobs (owner) VALUES (97)

ROLLBACK

INSERT INTO oban_jobs (owner) VALUES (3) RETURNING id

DROP TABLE oban_jobs, gap_users
