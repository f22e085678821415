--- Exclusion constraints hold for rows of all users.

DROP TABLE IF EXISTS ex_bookings, ex_periods, ex_filled, ex_rooms CASCADE

CREATE TABLE ex_rooms (id int PRIMARY KEY)

INSERT INTO ex_rooms SELECT generate_series(1, 9)

CREATE TABLE ex_bookings (id serial PRIMARY KEY, user_id int NOT NULL, room int NOT NULL REFERENCES ex_rooms, hour int, EXCLUDE (room WITH =, hour WITH =))

INSERT INTO ex_bookings (user_id, room, hour) SELECT g, g, 10 FROM generate_series(1, 8) g

INSERT INTO ex_bookings (user_id, room, hour) VALUES (2, 7, 10)

INSERT INTO ex_bookings (user_id, room, hour) VALUES (3, 7, 10)

INSERT INTO ex_bookings (user_id, room, hour) VALUES (4, 7, 10) ON CONFLICT DO NOTHING

UPDATE ex_bookings SET room = 1 WHERE user_id = 2

UPDATE ex_bookings SET room = 9 WHERE user_id = 2

SELECT user_id, room FROM ex_bookings

--- No column is compared by =.

CREATE TABLE ex_periods (user_id int NOT NULL, during int4range, EXCLUDE USING gist (during WITH &&))

INSERT INTO ex_periods VALUES (1, '[1,5)')

INSERT INTO ex_periods VALUES (2, '[2,6)')

INSERT INTO ex_periods VALUES (4, '[3,7)')

SELECT * FROM ex_periods

--- The constraint comes after the rows, as in a dump.

CREATE TABLE ex_filled (user_id int NOT NULL, seat text)

INSERT INTO ex_filled SELECT g, 's' || g FROM generate_series(1, 8) g

ALTER TABLE ex_filled ADD CONSTRAINT ex_seat EXCLUDE (seat WITH =) WHERE (user_id > 0)

INSERT INTO ex_filled VALUES (2, 's1')

INSERT INTO ex_filled VALUES (4, 's1')

SELECT * FROM ex_filled

--- A second constraint does not fit the key that the first one has brought.

-- expect: refused
ALTER TABLE ex_filled ADD EXCLUDE (user_id WITH =)
