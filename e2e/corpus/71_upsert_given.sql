--- ON CONFLICT by an id from a sequence finds its row on any shard.

CREATE TABLE us_pets (id bigserial PRIMARY KEY, user_id bigint, name text, tag text UNIQUE)

INSERT INTO us_pets (user_id, name, tag) SELECT g, 'p' || g, 't' || g FROM generate_series(1, 8) g

INSERT INTO us_pets (id, user_id, name) VALUES (1, 1, 'same') ON CONFLICT (id) DO UPDATE SET name = excluded.name RETURNING *

INSERT INTO us_pets (id, user_id, name) VALUES (2, 1, 'a'), (3, 1, 'b'), (4, 1, 'c'), (5, 1, 'd'), (100, 2, 'new') ON CONFLICT (id) DO UPDATE SET name = excluded.name RETURNING *

INSERT INTO us_pets (id, user_id) VALUES (2, 1), (3, 1), (101, 3), (4, 1), (101, 4), (101, 5), (101, 6) ON CONFLICT DO NOTHING RETURNING *

INSERT INTO us_pets (id, user_id, name) VALUES (1, 2, 'x'), (1, 3, 'y'), (1, 4, 'z') ON CONFLICT ON CONSTRAINT us_pets_pkey DO UPDATE SET name = excluded.name

-- params: 6 | 1 | 7 | 1 | 8 | 1
INSERT INTO us_pets (id, user_id) VALUES ($1, $2), ($3, $4), ($5, $6) ON CONFLICT (id) DO UPDATE SET name = us_pets.name || us_pets.user_id WHERE us_pets.id <> 7 RETURNING *

--- The row gets another shard key, as when GORM saves an association.

BEGIN

-- params: 3 | 1 | 3 | 2 | 3 | 4 | 3
INSERT INTO us_pets (user_id, name, id) VALUES ($1, 'n', $2), ($3, 'n', $4), ($5, 'n', $6), ($7, 'n', DEFAULT) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id RETURNING *

INSERT INTO us_pets (id, user_id) VALUES (5, 1) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id, name = us_pets.name || '!'

INSERT INTO us_pets (id, user_id) VALUES (5, 2) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id, name = us_pets.name || '!'

INSERT INTO us_pets (id, user_id) VALUES (5, 3) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id, name = us_pets.name || '!'

COMMIT

INSERT INTO us_pets (id, user_id, tag) VALUES (6, 1, 't7'), (8, 1, 'free') ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id, tag = excluded.tag

INSERT INTO us_pets (id, user_id) VALUES (6, NULL), (7, NULL), (8, NULL) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id

SELECT * FROM us_pets WHERE user_id = 3 ORDER BY id

SELECT * FROM us_pets WHERE tag = 't2'

-- expect: refused
INSERT INTO us_pets (id, user_id) VALUES (1, 4), (2, 5), (4, 6), (5, 7) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id WHERE us_pets.user_id = 0

--- The same by a global index.

-- params: 4 | 5 | 6
INSERT INTO us_pets (id, user_id, tag) VALUES (201, $1, 't1'), (202, $2, 't2'), (203, $3, 't4'), (204, 7, 'other') ON CONFLICT (tag) DO UPDATE SET user_id = excluded.user_id, name = 'moved' RETURNING *

CREATE TABLE us_notes (id uuid PRIMARY KEY, user_id bigint NOT NULL, pet bigint REFERENCES us_pets)

INSERT INTO us_notes VALUES ('00000000-0000-0000-0000-000000000001', 1, 1)

INSERT INTO us_notes VALUES ('00000000-0000-0000-0000-000000000001', 2) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id RETURNING *

INSERT INTO us_notes VALUES ('00000000-0000-0000-0000-000000000001', 3) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id RETURNING *

INSERT INTO us_pets (id, user_id) VALUES (1, 1), (2, 2) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id

SELECT * FROM us_notes WHERE user_id = 3

SELECT * FROM us_pets ORDER BY id

DROP TABLE us_notes, us_pets

--- Rows that live with others get another parent.

CREATE TABLE us_owners (id bigserial PRIMARY KEY, user_id bigint NOT NULL)

CREATE TABLE us_toys (id bigserial PRIMARY KEY, pet_id bigint NOT NULL REFERENCES us_owners, name text)

INSERT INTO us_owners (user_id) SELECT generate_series(1, 6)

INSERT INTO us_toys (pet_id, name) SELECT g, 't' || g FROM generate_series(1, 6) g

-- params: 1 | 2 | 3 | 4
INSERT INTO us_toys (pet_id, id) VALUES ($1, $2), ($1, $3), ($1, $4) ON CONFLICT (id) DO UPDATE SET pet_id = excluded.pet_id RETURNING *

BEGIN

INSERT INTO us_toys (pet_id, id) VALUES (1, 5), (1, 6), (2, 50) ON CONFLICT DO NOTHING

INSERT INTO us_owners VALUES (1, 3), (5, 3), (6, 3) ON CONFLICT (id) DO UPDATE SET user_id = excluded.user_id

COMMIT

SELECT o.user_id, t.* FROM us_owners o JOIN us_toys t ON t.pet_id = o.id ORDER BY t.id

DROP TABLE us_toys, us_owners
