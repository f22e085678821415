--- Names and expressions with signs that mean something in format strings, function bodies and literals

DROP SCHEMA IF EXISTS "O $b$%s" CASCADE

CREATE SCHEMA "O $b$%s"

CREATE TABLE "O $b$%s"."t$b$%I'\$f$$$" (user_id int, "vat%" text UNIQUE, "a$b$""'\" int UNIQUE DEFERRABLE, "two
lines" text UNIQUE, code text)

CREATE UNIQUE INDEX "i%1$s$b$'""\" ON "O $b$%s"."t$b$%I'\$f$$$" ((code || '%s$f$\')) WHERE code <> '$b$' AND code <> 'a\'

INSERT INTO "O $b$%s"."t$b$%I'\$f$$$" SELECT g, 'v' || g, g, 'l' || g, 'c' || g FROM generate_series(1, 6) g

INSERT INTO "O $b$%s"."t$b$%I'\$f$$$" (user_id, code) SELECT g, unnest(ARRAY['$b$', 'a\']) FROM generate_series(1, 6) g

INSERT INTO "O $b$%s"."t$b$%I'\$f$$$" (user_id, "vat%") VALUES (7, 'v1')

INSERT INTO "O $b$%s"."t$b$%I'\$f$$$" (user_id, "a$b$""'\") VALUES (7, 2)

INSERT INTO "O $b$%s"."t$b$%I'\$f$$$" (user_id, "two
lines") VALUES (7, 'l3')

UPDATE "O $b$%s"."t$b$%I'\$f$$$" SET "vat%" = 'w' || user_id WHERE code LIKE 'c%'

SELECT user_id FROM "O $b$%s"."t$b$%I'\$f$$$" WHERE "vat%" = 'w4'

DELETE FROM "O $b$%s"."t$b$%I'\$f$$$" WHERE "vat%" = 'w4'

--- The same in foreign keys over shards, with columns that are named like our variables

CREATE TABLE "O $b$%s"."p$b$%s'""\" (user_id int NOT NULL, "$1.%I$b$'""\
x" int, k int, gone int, now int, PRIMARY KEY ("$1.%I$b$'""\
x", k, gone, now))

CREATE TABLE "O $b$%s"."c DEFERRABLE%" (user_id int NOT NULL, "a%" int, "b$b$" int, came int, r int,
CONSTRAINT "f%s$b$, '""\" FOREIGN KEY ("a%", "b$b$", came, r) REFERENCES "O $b$%s"."p$b$%s'""\" ON DELETE CASCADE ON UPDATE CASCADE)

INSERT INTO "O $b$%s"."p$b$%s'""\" SELECT g, g, g, g, g FROM generate_series(1, 4) g

INSERT INTO "O $b$%s"."c DEFERRABLE%" SELECT u, g, g, g, g FROM generate_series(1, 4) g, generate_series(1, 4) u

INSERT INTO "O $b$%s"."c DEFERRABLE%" VALUES (1, 9, 9, 9, 9)

UPDATE "O $b$%s"."p$b$%s'""\" SET k = 20 WHERE k = 2

DELETE FROM "O $b$%s"."p$b$%s'""\" WHERE k = 3

SELECT "b$b$", count(*) FROM "O $b$%s"."c DEFERRABLE%" GROUP BY 1 ORDER BY 1

ALTER TABLE "O $b$%s"."p$b$%s'""\" RENAME TO "q%L$b$"

INSERT INTO "O $b$%s"."q%L$b$" VALUES (5, 5, 5, 5, 5)

INSERT INTO "O $b$%s"."c DEFERRABLE%" VALUES (1, 5, 5, 5, 5)

DROP TABLE "O $b$%s"."c DEFERRABLE%", "O $b$%s"."q%L$b$", "O $b$%s"."t$b$%I'\$f$$$"

DROP SCHEMA "O $b$%s"

--- Words that only PL/pgSQL reserves, and a shard key whose type refuses NULL

CREATE DOMAIN odd_user AS int NOT NULL

CREATE TABLE odd_parents (user_id odd_user, by int, loop int, begin int UNIQUE, PRIMARY KEY (by, loop))

CREATE TABLE odd_children (user_id int NOT NULL, by int, loop int, while int REFERENCES odd_parents (begin) ON DELETE CASCADE,
FOREIGN KEY (by, loop) REFERENCES odd_parents ON DELETE CASCADE ON UPDATE CASCADE)

INSERT INTO odd_parents SELECT g, g, g, g FROM generate_series(1, 5) g

INSERT INTO odd_children SELECT u, g, g, g FROM generate_series(1, 4) g, generate_series(1, 4) u

INSERT INTO odd_children SELECT u, 5, 5, 5 FROM generate_series(1, 4) u

INSERT INTO odd_children VALUES (1, 1, 2, 1)

UPDATE odd_children SET by = 2, loop = 2 WHERE while = 1

UPDATE odd_parents SET loop = 9 WHERE by = 3

DELETE FROM odd_parents WHERE by = 2

SELECT * FROM odd_children WHERE while IN (1, 3)

DROP TABLE odd_children, odd_parents

DROP DOMAIN odd_user
