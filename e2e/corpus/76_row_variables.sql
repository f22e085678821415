--- PL/pgSQL that assigns to a field of a row.

CREATE TABLE rv_people (user_id int PRIMARY KEY, name text, friend int)

INSERT INTO rv_people SELECT g, 'n' || g, g + 1 FROM generate_series(1, 8) g

CREATE TYPE rv_pair AS (a int, b int)

CREATE FUNCTION rv_shout(u int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE r rv_people; p rv_pair; BEGIN
  SELECT * INTO r FROM rv_people WHERE user_id = u; r.name := upper(r.name); SELECT 1, 2 INTO p.a, p.b;
  UPDATE rv_people SET name = r.name || p::text WHERE user_id = r.user_id; RETURN r.name; END $$

SELECT rv_shout(1)

SELECT rv_shout(2)

CREATE FUNCTION rv_turn(given rv_pair, OUT turned rv_pair) LANGUAGE plpgsql STABLE AS $$ BEGIN given.a := -given.a; turned.a := given.b; turned.b := given.a; END $$

SELECT rv_turn((1, 2))::text

--- The field that is assigned has lost its shard.

CREATE FUNCTION rv_friend(u int) RETURNS text LANGUAGE plpgsql AS $$ DECLARE r rv_people; BEGIN
  SELECT * INTO r FROM rv_people WHERE user_id = u; r.user_id := r.friend; RETURN (SELECT name FROM rv_people WHERE user_id = r.user_id); END $$

SELECT rv_friend(1)

CREATE FUNCTION rv_next(u int) RETURNS text LANGUAGE plpgsql AS $$ BEGIN u := u + 1; RETURN (SELECT name FROM rv_people WHERE user_id = $1); END $$

SELECT rv_next(1)

CREATE TABLE rv_trail (user_id int, was jsonb)

CREATE FUNCTION rv_keep() RETURNS trigger LANGUAGE plpgsql AS $$ DECLARE e rv_trail; BEGIN
  e.was := to_jsonb(OLD); NEW.name := NEW.name || '!'; NEW.friend := (SELECT count(*) FROM rv_trail WHERE user_id = NEW.user_id);
  INSERT INTO rv_trail VALUES (NEW.user_id, e.was); RETURN NEW; END $$

CREATE TRIGGER keep BEFORE UPDATE ON rv_people FOR EACH ROW EXECUTE FUNCTION rv_keep()

UPDATE rv_people SET name = 'bo' WHERE user_id > 1 RETURNING *

SELECT * FROM rv_people LEFT JOIN rv_trail USING (user_id)

DROP TABLE rv_people, rv_trail

DROP FUNCTION rv_shout, rv_turn, rv_friend, rv_next, rv_keep

DROP TYPE rv_pair
