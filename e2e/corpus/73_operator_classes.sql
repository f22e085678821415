--- A unique index compares values by its operator class, not by their type

CREATE EXTENSION IF NOT EXISTS citext

DROP TABLE IF EXISTS oc_names, oc_codes, oc_prices, oc_keys CASCADE

CREATE TABLE oc_names (user_id int PRIMARY KEY, name citext, nick citext)

CREATE UNIQUE INDEX oc_exact ON oc_names (name text_pattern_ops)

CREATE UNIQUE INDEX oc_loose ON oc_names (nick citext_pattern_ops)

INSERT INTO oc_names VALUES (1, 'Ab', 'x'), (2, 'ab', 'y'), (3, 'AB', 'z'), (4, 'aB', 'w')

INSERT INTO oc_names VALUES (5, 'ab')

INSERT INTO oc_names VALUES (6, 'Ab')

INSERT INTO oc_names VALUES (7, 'c', 'X')

SELECT user_id FROM oc_names WHERE name = 'ab' ORDER BY 1

INSERT INTO oc_names VALUES (8, 'AB', 'v') ON CONFLICT (name) DO UPDATE SET nick = excluded.nick

DELETE FROM oc_names WHERE user_id = 2

INSERT INTO oc_names VALUES (9, 'ab')

SELECT * FROM oc_names ORDER BY 1

--- An operator class that finds more values equal, also of the shard key

CREATE TABLE oc_codes (user_id int, code varchar)

CREATE UNIQUE INDEX oc_padded ON oc_codes (code bpchar_ops)

INSERT INTO oc_codes VALUES (1, 'a')

INSERT INTO oc_codes SELECT g, rpad('a', g) FROM generate_series(2, 6) g ON CONFLICT DO NOTHING

SELECT * FROM oc_codes WHERE code = 'a '

SELECT * FROM oc_codes

CREATE TABLE oc_keys (user_id text NOT NULL)

CREATE UNIQUE INDEX oc_keys_padded ON oc_keys (user_id bpchar_ops)

INSERT INTO oc_keys VALUES ('a')

INSERT INTO oc_keys SELECT rpad('a', g) FROM generate_series(2, 6) g ON CONFLICT DO NOTHING

SELECT count(*) FROM oc_keys

--- An operator class without a hash

DROP TYPE IF EXISTS oc_price

CREATE TYPE oc_price AS (amount numeric)

CREATE TABLE oc_prices (user_id int, price oc_price)

INSERT INTO oc_prices VALUES (1, '(1.0)'), (2, '(1.00)')

CREATE UNIQUE INDEX oc_image ON oc_prices (price record_image_ops)

INSERT INTO oc_prices VALUES (3, '(1.000)'), (4, '(1)')

INSERT INTO oc_prices VALUES (5, '(1.00)')

DELETE FROM oc_prices WHERE user_id = 2

INSERT INTO oc_prices VALUES (5, '(1.00)')

DROP TABLE oc_names, oc_codes, oc_prices, oc_keys

DROP TYPE oc_price
