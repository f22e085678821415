-- Deferred statements run in the order of the rows of an INSERT.
CREATE TABLE to_sent (user_id int, n int, PRIMARY KEY (user_id, n));

CREATE TABLE to_trail (user_id int PRIMARY KEY, trail text);

INSERT INTO to_trail VALUES (0, '');

CREATE FUNCTION to_note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE to_trail SET trail = concat(trail, ' ', NEW.user_id) WHERE user_id = 0; RETURN NULL; END $$;

CREATE TRIGGER note AFTER INSERT OR UPDATE ON to_sent FOR EACH ROW WHEN (NEW.n >= 0) EXECUTE FUNCTION to_note();

INSERT INTO to_sent VALUES (1, 1), (2, 1), (3, -1), (4, 1), (1, 2), (5, 1), (2, 2), (6, 1);

INSERT INTO to_sent VALUES (6, 2), (5, 1), (4, 2), (3, 2), (2, 3) ON CONFLICT DO NOTHING RETURNING *;

INSERT INTO to_sent VALUES (6, 2), (1, 5), (4, 2), (6, 5), (2, 3) ON CONFLICT (user_id, n) DO UPDATE SET n = EXCLUDED.n;

INSERT INTO to_sent VALUES (6, 2), (1, 5), (2, 3), (3, 2), (6, 2) ON CONFLICT (user_id, n) DO UPDATE SET n = EXCLUDED.n;

INSERT INTO to_sent SELECT 30 - g, 7 FROM generate_series(1, 20) g RETURNING user_id;

INSERT INTO to_sent SELECT 15 - g, 7 FROM generate_series(1, 9) g ON CONFLICT (user_id, n) DO UPDATE SET n = EXCLUDED.n;

INSERT INTO to_sent SELECT g % 8, 7 FROM generate_series(1, 9) g ON CONFLICT (user_id, n) DO UPDATE SET n = EXCLUDED.n;

COPY to_sent FROM STDIN (FORMAT csv, HEADER)
-- data:
user_id,n
5,9
1,9
4,9
2,9
8,9
3,9
7,9
6,9

-- compare: error
INSERT INTO to_sent VALUES (7, 8), (8, 8), (9, 8), (1, 1) RETURNING user_id;

-- compare: error
INSERT INTO to_sent SELECT 8 - g, 1 FROM generate_series(1, 3) g RETURNING user_id;

SELECT trail FROM to_trail;

-- A trigger FOR EACH STATEMENT comes after the rows of all shards.
CREATE FUNCTION to_end() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE to_trail SET trail = length(trail) WHERE user_id = 0; RETURN NULL; END $$;

CREATE TRIGGER ends AFTER UPDATE ON to_sent FOR EACH STATEMENT EXECUTE FUNCTION to_end();

UPDATE to_sent SET n = n WHERE n = 1;

SELECT trail FROM to_trail;

-- A report that comes in several parts keeps its order.
CREATE TABLE to_long (user_id int, body text);

CREATE FUNCTION to_first() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE to_trail SET trail = trail || left(NEW.body, 1) WHERE user_id = 0; RETURN NULL; END $$;

CREATE TRIGGER note AFTER INSERT ON to_long FOR EACH ROW EXECUTE FUNCTION to_first();

INSERT INTO to_long SELECT 1, repeat(g::text, 30000) FROM generate_series(1, 9) g;

SELECT trail FROM to_trail;

-- A BEFORE trigger creates the parent: in a reference table, and on another shard.
CREATE TABLE to_shelves (name text PRIMARY KEY);

CREATE TABLE to_books (title text PRIMARY KEY, shelf text REFERENCES to_shelves);

CREATE TABLE to_loans (user_id int, shelf text);

CREATE FUNCTION to_shelve() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.shelf <> 'none' THEN INSERT INTO to_shelves VALUES (NEW.shelf) ON CONFLICT DO NOTHING; END IF; RETURN NEW; END $$;

CREATE TRIGGER shelve BEFORE INSERT OR UPDATE ON to_books FOR EACH ROW EXECUTE FUNCTION to_shelve();

CREATE TRIGGER shelve BEFORE INSERT OR UPDATE ON to_loans FOR EACH ROW EXECUTE FUNCTION to_shelve();

ALTER TABLE to_loans ADD FOREIGN KEY (shelf) REFERENCES to_shelves;

INSERT INTO to_books VALUES ('a', 'one'), ('b', 'two');

INSERT INTO to_loans VALUES (1, 'three');

/* shardproxy: key=1 */ INSERT INTO to_loans VALUES (1, 'hinted');

INSERT INTO to_loans VALUES (2, 'four'), (3, 'four'), (4, 'five');

UPDATE to_loans SET shelf = 'six' WHERE user_id > 3;

INSERT INTO to_books VALUES ('c', 'none');

BEGIN;

INSERT INTO to_loans VALUES (1, 'seven');

INSERT INTO to_loans VALUES (1, 'none');

ROLLBACK;

SELECT * FROM to_shelves;

CREATE TABLE to_topics (user_id int, name text PRIMARY KEY);

CREATE TABLE to_posts (user_id int, topic text REFERENCES to_topics);

CREATE FUNCTION to_open() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN IF NEW.topic <> 'none' THEN INSERT INTO to_topics VALUES (0, NEW.topic) ON CONFLICT DO NOTHING; END IF; RETURN NEW; END $$;

CREATE TRIGGER opens BEFORE INSERT ON to_posts FOR EACH ROW EXECUTE FUNCTION to_open();

INSERT INTO to_posts VALUES (1, 'a');

INSERT INTO to_posts VALUES (0, 'c'), (2, 'a'), (3, 'b'), (4, 'b'), (5, 'c');

INSERT INTO to_posts VALUES (2, 'none');

DELETE FROM to_topics WHERE name = 'b';

-- A BEFORE trigger deletes the children.
CREATE FUNCTION to_close() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM to_posts WHERE topic = OLD.name; RETURN OLD; END $$;

CREATE TRIGGER closes BEFORE DELETE ON to_topics FOR EACH ROW EXECUTE FUNCTION to_close();

DELETE FROM to_topics WHERE name = 'b';

DELETE FROM to_topics WHERE name > 'b';

SELECT * FROM to_posts;

CREATE FUNCTION to_clear() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM to_loans WHERE shelf = OLD.name; RETURN OLD; END $$;

CREATE TRIGGER clears BEFORE DELETE ON to_shelves FOR EACH ROW EXECUTE FUNCTION to_clear();

DELETE FROM to_shelves WHERE name = 'four';

SELECT * FROM to_loans;

-- It reads the children before a cascade removes them.
CREATE TABLE to_votes (user_id int, topic text REFERENCES to_topics ON DELETE CASCADE);

INSERT INTO to_votes SELECT g, 'a' FROM generate_series(0, 8) g;

CREATE FUNCTION to_tally() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO to_trail SELECT 50, count(*) FROM to_votes WHERE topic = OLD.name; RETURN OLD; END $$;

CREATE TRIGGER tally BEFORE DELETE ON to_topics FOR EACH ROW EXECUTE FUNCTION to_tally();

DELETE FROM to_topics WHERE name = 'a';

SELECT * FROM to_trail;

SELECT * FROM to_votes;

-- A handler cannot catch the error of a deferred statement.
CREATE OR REPLACE FUNCTION to_first() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN INSERT INTO to_trail VALUES (60, NEW.body); RETURN NULL; EXCEPTION WHEN unique_violation THEN RETURN NULL; END $$;

INSERT INTO to_long VALUES (1, 'first');

-- expect: refused
INSERT INTO to_long VALUES (1, 'uncaught');

DROP TABLE to_sent, to_trail, to_long, to_shelves, to_books, to_loans, to_topics, to_posts, to_votes;

DROP FUNCTION to_note, to_end, to_first, to_shelve, to_open, to_close, to_clear, to_tally;
