--- Related rows of other users, as ORMs load them. Values go from one scan to the next, so a row that is wrongly left out changes an answer here.

CREATE COLLATION rel_loose (provider = icu, locale = 'und-u-ks-level2', deterministic = false)

CREATE TABLE rel_songs (id int PRIMARY KEY, user_id int NOT NULL, album uuid, title text, code varchar(8) COLLATE "C" UNIQUE, loose text COLLATE rel_loose, fixed char(4), rate numeric, lyrics text)

CREATE TABLE rel_albums (id uuid PRIMARY KEY, user_id bigint NOT NULL, name text)

CREATE TABLE rel_payouts (user_id int NOT NULL, id int NOT NULL, song_id bigint, code text COLLATE "C", word text, amount numeric, PRIMARY KEY (user_id, id))

CREATE TABLE rel_likes (user_id int NOT NULL, song_id smallint, stars int)

CREATE TABLE rel_genres (song_id int, genre text)

INSERT INTO rel_albums SELECT md5(g::text)::uuid, 20 + g, 'album ' || g FROM generate_series(1, 4) g

INSERT INTO rel_songs SELECT g, g, CASE WHEN g % 4 > 0 THEN md5((g % 6)::text)::uuid END, 'song ' || g, 'c"\,' || g, 'Word' || g % 3, 'w' || g % 3, g * 1.00, 'la' FROM generate_series(1, 12) g

INSERT INTO rel_payouts VALUES (1, 1, 7, 'c"\,7', 'word1', 7), (1, 2, 7, 'c"\,2', 'w2 ', 2.0), (1, 3, NULL, NULL, NULL, NULL), (1, 4, 9999999999, 'NULL', 'w1', 4.5), (1, 5, 2, '', 'WORD0', 1), (1, 6, 8, 'c"\,8', 'w0', 12), (2, 1, 3, 'c"\,3', 'x', 3), (3, 1, NULL, NULL, NULL, 1)

INSERT INTO rel_likes SELECT g, nullif(g % 9, 0), g % 5 FROM generate_series(1, 30) g

INSERT INTO rel_genres VALUES (7, 'jazz'), (7, 'soul'), (3, 'folk')

CREATE VIEW rel_titles AS SELECT s.id, s.title, a.name FROM rel_songs s LEFT JOIN rel_albums a ON a.id = s.album

CREATE VIEW rel_stars AS SELECT song_id, sum(stars) AS stars FROM rel_likes GROUP BY song_id

CREATE VIEW rel_early AS SELECT id, title FROM rel_songs WHERE id < 8

--- Drizzle.

-- params: 1
select "p"."id", "p_song"."data" as "song" from "rel_payouts" "p" left join lateral (select json_build_array("p_song"."title") as "data" from (select * from "rel_songs" "p_song" where "p_song"."id" = "p"."song_id" limit 1) "p_song") "p_song" on true where "p"."user_id" = $1 order by "p"."id" asc

-- params: 1 | 1 | 4
select "p"."id", "s"."data" from "rel_payouts" "p" left join lateral (select json_build_array("s"."title", "a"."data", "l"."data") as "data" from (select * from "rel_songs" "s" where "s"."id" = "p"."song_id" limit $2) "s"
left join lateral (select json_build_array("a"."name") as "data" from (select * from "rel_albums" "a" where "a"."id" = "s"."album" limit 1) "a") "a" on true
left join lateral (select coalesce(json_agg(json_build_array("l"."stars") order by "l"."user_id" asc), '[]'::json) as "data" from (select *, row_number() over (order by "l"."user_id" asc) from "rel_likes" "l" where "l"."song_id" = "s"."id" order by "l"."user_id" asc limit 2) "l") "l" on true) "s" on true
where "p"."user_id" = $1 order by "p"."id" desc limit $3

--- No values: a user whose only value is NULL, and one without rows.

SELECT p.id, x.n, s.title FROM rel_payouts p LEFT JOIN rel_songs s ON s.id = p.song_id, LATERAL (SELECT count(*) AS n FROM rel_likes l WHERE l.song_id = s.id) x WHERE p.user_id = 3

SELECT count(*), max(c.n) FROM rel_payouts p JOIN (SELECT song_id, count(*) AS n FROM rel_likes GROUP BY song_id) c USING (song_id) WHERE p.user_id = 99

--- Prisma.

SELECT "t1"."id", "r"."__prisma_data__" FROM "public"."rel_songs" AS "t1" LEFT JOIN LATERAL (SELECT COALESCE(JSONB_AGG("__prisma_data__"), '[]') AS "__prisma_data__" FROM (SELECT "t4"."__prisma_data__" FROM (SELECT JSONB_BUILD_OBJECT('stars', "t3"."stars") AS "__prisma_data__", "t3"."user_id"
FROM (SELECT "t2".* FROM "public"."rel_likes" AS "t2" WHERE "t1"."id" = "t2"."song_id") AS "t3") AS "t4" ORDER BY "t4"."user_id" ASC) AS "t5") AS "r" ON true WHERE "t1"."user_id" IN (2, 7, 11) ORDER BY 1

SELECT "public"."rel_songs"."id", COALESCE("a"."n", 0), "a"."mean" FROM "public"."rel_songs" LEFT JOIN (SELECT "public"."rel_likes"."song_id", COUNT(*) AS "n", avg(stars) AS "mean" FROM "public"."rel_likes" WHERE 1=1 GROUP BY "public"."rel_likes"."song_id") AS "a"
ON ("public"."rel_songs"."id" = "a"."song_id") WHERE "public"."rel_songs"."user_id" IN (2, 7, 11) ORDER BY 1

SELECT s.title FROM rel_songs s WHERE EXISTS (SELECT t0.song_id FROM rel_payouts AS t0 WHERE (t0.user_id = 1 AND (s.id) = (t0.song_id) AND t0.song_id IS NOT NULL)) ORDER BY 1

--- Hasura.

SELECT coalesce(json_agg("root" ORDER BY "o"), '[]') FROM (SELECT "base"."id" AS "o", row_to_json((SELECT "_e" FROM (SELECT "base"."id" AS "id", "or.song"."song" AS "song") AS "_e")) AS "root" FROM (SELECT * FROM "public"."rel_payouts" WHERE (("public"."rel_payouts"."user_id") = (('1')::integer)) ORDER BY id LIMIT 4) AS "base"
LEFT OUTER JOIN LATERAL (SELECT row_to_json((SELECT "_e" FROM (SELECT "song.base"."title" AS "title") AS "_e")) AS "song" FROM (SELECT * FROM "public"."rel_songs" WHERE (("base"."song_id") = ("id")) LIMIT 1) AS "song.base") AS "or.song" ON ('true')) AS "_root"

--- Django, Rails and Hibernate.

SELECT p.id, (SELECT U0.title FROM rel_songs U0 WHERE U0.id = (p.song_id) LIMIT 1), EXISTS (SELECT 1 AS a FROM rel_likes U0 WHERE U0.song_id = (p.song_id) AND U0.stars > 3 LIMIT 1) FROM rel_payouts p WHERE p.user_id = 1 ORDER BY 1

SELECT p.id, s.title, a.name FROM rel_payouts p LEFT OUTER JOIN rel_songs s ON s.id = p.song_id LEFT OUTER JOIN rel_albums a ON a.id = s.album WHERE p.user_id = 1 ORDER BY p.id DESC LIMIT 3 OFFSET 1

SELECT p.id FROM rel_payouts p WHERE p.user_id = 1 AND NOT EXISTS (SELECT * FROM rel_songs s WHERE s.id = p.song_id) ORDER BY 1

SELECT p.id FROM rel_payouts p WHERE p.user_id = 1 AND p.song_id IN (SELECT song_id FROM rel_likes WHERE stars = 4) ORDER BY 1

SELECT p.id, p.song_id IN (SELECT song_id FROM rel_likes), p.song_id NOT IN (SELECT id FROM rel_songs) FROM rel_payouts p WHERE p.user_id = 1 ORDER BY 1

SELECT p.id FROM rel_payouts p WHERE p.user_id = 1 AND p.song_id NOT IN (SELECT song_id FROM rel_likes) ORDER BY 1

SELECT (SELECT stars FROM rel_likes l WHERE l.song_id = p.song_id) FROM rel_payouts p WHERE p.user_id = 1

--- A limit that must not go into the first scan, and some that may.

SELECT p.id, s.title FROM rel_payouts p JOIN rel_songs s ON s.id = p.song_id WHERE p.user_id = 1 ORDER BY p.id LIMIT 3

SELECT p.id FROM rel_payouts p LEFT JOIN rel_songs s ON s.id = p.song_id WHERE p.user_id = 1 AND s.id IS NULL ORDER BY p.id LIMIT 2

SELECT s.title AS id FROM rel_payouts p LEFT JOIN rel_songs s ON s.id = p.song_id WHERE p.user_id = 1 ORDER BY id LIMIT 2

SELECT -p.id AS amount, s.title FROM rel_payouts p LEFT JOIN rel_songs s ON s.id = p.song_id WHERE p.user_id = 1 ORDER BY amount LIMIT 2

SELECT p.id, count(*) OVER () FROM rel_payouts p LEFT JOIN rel_songs s ON s.id = p.song_id WHERE p.user_id = 1 ORDER BY p.id LIMIT 2

SELECT p.id, generate_series(8, s.id) FROM rel_payouts p LEFT JOIN rel_songs s ON s.id = p.song_id WHERE p.user_id = 1 ORDER BY p.id LIMIT 1

SELECT p.id FROM rel_payouts p LEFT JOIN rel_likes l ON l.song_id = p.song_id WHERE p.user_id = 1 ORDER BY p.id LIMIT 4 OFFSET 5

SELECT s.id, (SELECT count(*) FROM rel_likes l WHERE l.song_id = s.id) FROM rel_songs s ORDER BY s.title DESC LIMIT 3

--- Types and collations: equal values may have other texts.

SELECT p.id, x.title FROM rel_payouts p, LATERAL (SELECT * FROM rel_songs s WHERE s.code = p.code) x WHERE p.user_id = 1 ORDER BY 1

SELECT p.id, (SELECT count(*) FROM rel_songs s WHERE s.loose = p.word), (SELECT count(*) FROM rel_songs t WHERE t.fixed = p.word), (SELECT min(id) FROM rel_songs u WHERE u.rate = p.amount), (SELECT min(id) FROM rel_songs v WHERE v.id = p.amount) FROM rel_payouts p WHERE p.user_id = 1 ORDER BY 1

SELECT p.id, (SELECT count(*) FROM rel_songs s WHERE s.title = upper('song ' || p.song_id) COLLATE rel_loose) FROM rel_payouts p WHERE p.user_id = 1 ORDER BY 1

--- Views, WITH, set operations, reference tables, and the sides that outer joins keep.

SELECT p.id, t.title, t.name, r.stars, e.title FROM rel_payouts p LEFT JOIN rel_titles t ON t.id = p.song_id LEFT JOIN rel_stars r ON r.song_id = p.song_id LEFT JOIN rel_early e ON e.id = p.song_id WHERE p.user_id = 1 ORDER BY 1

WITH s AS (SELECT id, title FROM rel_songs) SELECT p.id, a.title, b.title, (SELECT count(*) FROM s) FROM rel_payouts p LEFT JOIN s a ON a.id = p.song_id LEFT JOIN s b ON b.id = p.id WHERE p.user_id = 1 ORDER BY 1

WITH s AS (SELECT id, title FROM rel_songs) SELECT p.id, a.title, b.title FROM rel_payouts p LEFT JOIN s a ON a.id = p.song_id LEFT JOIN s b ON b.id = p.id WHERE p.user_id = 1 ORDER BY 1

WITH RECURSIVE r AS (SELECT id FROM rel_songs WHERE user_id = 1 UNION SELECT l.user_id FROM r JOIN rel_likes l ON l.song_id = r.id) SELECT p.id FROM rel_payouts p JOIN r ON r.id = p.id WHERE p.user_id = 1 ORDER BY 1

SELECT p.id, count(x.k) FROM rel_payouts p LEFT JOIN (SELECT id AS k FROM rel_songs UNION ALL SELECT song_id FROM rel_likes) x ON x.k = p.song_id WHERE p.user_id = 1 GROUP BY p.id ORDER BY 1

SELECT p.id, x.place FROM rel_payouts p JOIN (SELECT id, rank() OVER (ORDER BY title) AS place FROM rel_songs) x ON x.id = p.song_id WHERE p.user_id = 1 ORDER BY 1

SELECT p.id, x.title FROM rel_payouts p JOIN (SELECT * FROM rel_songs ORDER BY id LIMIT 3) x ON x.id = p.song_id WHERE p.user_id = 1 ORDER BY 1

SELECT p.id, g.genre, s.title FROM rel_payouts p JOIN rel_genres g ON g.song_id = p.song_id JOIN rel_songs s ON s.id = g.song_id WHERE p.user_id = 1 ORDER BY 1, 2

SELECT p.id, s.id FROM (SELECT * FROM rel_payouts WHERE user_id = 1) p FULL JOIN rel_songs s ON s.id = p.song_id ORDER BY 1, 2

--- All columns of * are used.

SELECT p.id, to_json(x), x.to_jsonb FROM rel_payouts p, LATERAL (SELECT * FROM rel_songs s WHERE s.id = p.song_id) x WHERE p.user_id = 2

SELECT p.id, x.to_jsonb FROM rel_payouts p, LATERAL (SELECT * FROM rel_songs s WHERE s.id = p.song_id) x WHERE p.user_id = 2

SELECT * FROM rel_payouts p, LATERAL (SELECT * FROM (SELECT * FROM rel_songs s WHERE s.id = p.song_id) y) x WHERE p.user_id = 2

SELECT x.b FROM rel_payouts p, LATERAL (SELECT * FROM rel_likes l WHERE l.song_id = p.song_id ORDER BY 3, 1 LIMIT 1) x(a, b) WHERE p.user_id = 2

SELECT count(*) FROM rel_payouts p, LATERAL (SELECT DISTINCT * FROM rel_likes l WHERE l.song_id = p.song_id) x WHERE p.user_id = 1

--- Row security hides related rows.

CREATE POLICY odd ON rel_songs USING (id % 2 = 1)

ALTER TABLE rel_songs ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY

SELECT p.id, x.title, (SELECT count(*) FROM rel_likes l WHERE l.song_id = x.id) FROM rel_payouts p LEFT JOIN LATERAL (SELECT * FROM rel_songs s WHERE s.id = p.song_id LIMIT 1) x ON true WHERE p.user_id = 1 ORDER BY 1

DROP TABLE rel_songs, rel_albums, rel_payouts, rel_likes, rel_genres CASCADE

DROP COLLATION rel_loose
