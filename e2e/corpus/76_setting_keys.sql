--- The shard key comes from a setting. TestKeysFromSettings in package proxy counts the shards.

CREATE FUNCTION sk_uid() RETURNS uuid LANGUAGE sql STABLE AS $$
  SELECT coalesce(nullif(current_setting('sk.sub', true), ''), nullif(current_setting('sk.claims', true), '')::jsonb ->> 'sub')::uuid $$

CREATE TABLE sk_todos (user_id uuid NOT NULL DEFAULT sk_uid(), title text)

CREATE TABLE sk_notes (id serial PRIMARY KEY, user_id uuid NOT NULL, title text)

INSERT INTO sk_todos SELECT md5((g % 8)::text)::uuid, g FROM generate_series(1, 24) g

CREATE FUNCTION sk_mine() RETURNS SETOF sk_todos LANGUAGE sql STABLE AS $$ SELECT * FROM sk_todos WHERE user_id = sk_uid() $$

CREATE FUNCTION sk_add(t text) RETURNS bigint LANGUAGE plpgsql AS $$ DECLARE me uuid := sk_uid(); BEGIN
  INSERT INTO sk_todos VALUES (me, t); INSERT INTO sk_todos (title) VALUES (t);
  RETURN (SELECT count(*) FROM sk_todos WHERE user_id = (SELECT sk_uid())); END $$

CREATE FUNCTION sk_own() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.user_id IS NULL THEN NEW.user_id := sk_uid(); END IF; RETURN NEW; END $$

CREATE TRIGGER own BEFORE INSERT ON sk_notes FOR EACH ROW EXECUTE FUNCTION sk_own()

SELECT * FROM sk_mine() ORDER BY title

-- compare: error
SELECT sk_add('nobody')

SET sk.claims = '{"sub": "c4ca4238-a0b9-2382-0dcc-509a6f75849b"}'

SELECT * FROM sk_mine() ORDER BY title

SELECT sk_add('a')

INSERT INTO sk_todos (title) VALUES ('b'), ('c') RETURNING *

INSERT INTO sk_notes (title) VALUES ('b'), ('c') RETURNING *

BEGIN

-- params: sk.sub | c81e728d-9d4c-2f63-6f06-7f89cc14862c
SELECT set_config($1, $2, true)

SELECT sk_add('d')

INSERT INTO sk_todos (title) VALUES ('e') RETURNING *

INSERT INTO sk_notes (title) VALUES ('e') RETURNING *

SAVEPOINT s

SET LOCAL sk.sub = 'eccbc87e-4b5c-e2fe-2830-8fd9f2a7baf3'

SELECT * FROM sk_mine() ORDER BY title

ROLLBACK TO s

UPDATE sk_todos SET title = title || '!' WHERE user_id::text = current_setting('sk.sub')

INSERT INTO sk_notes (title) SELECT title FROM sk_todos WHERE title LIKE '2%' ORDER BY title RETURNING *

COMMIT

DELETE FROM sk_todos WHERE user_id = sk_uid() AND title = 'a'

--- A function with more than one expression gives no key.

CREATE FUNCTION sk_other() RETURNS uuid LANGUAGE plpgsql STABLE AS $$ BEGIN IF true THEN RETURN md5('5'); END IF; RETURN sk_uid(); END $$

SELECT * FROM sk_todos WHERE user_id = sk_other()

SET sk.sub = 'no uuid'

SELECT * FROM sk_todos WHERE user_id::text = current_setting('sk.sub')

-- compare: error
SELECT * FROM sk_todos WHERE user_id = sk_uid()

-- expect: refused
SELECT set_config('sk.' || key, value, true) FROM json_each_text('{"lang": "de"}')

RESET ALL

SELECT * FROM sk_todos

DROP FUNCTION sk_mine, sk_add, sk_other

DROP TABLE sk_todos, sk_notes

DROP FUNCTION sk_uid, sk_own
