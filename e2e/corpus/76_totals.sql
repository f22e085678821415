--- Sizes and statistics are those of the whole cluster. Sizes are rounded, as each shard has a last page that is not full.

CREATE TABLE tt_events (user_id int NOT NULL, body text) WITH (autovacuum_enabled = off)

CREATE TABLE "tt Kinds" (id serial, body text) WITH (autovacuum_enabled = off)

SELECT reltuples::int FROM pg_class WHERE oid = 'tt_events'::regclass

INSERT INTO tt_events SELECT g, repeat('x', 1000) FROM generate_series(1, 3500) g

INSERT INTO "tt Kinds" (body) VALUES ('a'), ('b'), ('c')

CREATE INDEX tt_index ON tt_events (user_id)

ANALYZE tt_events, "tt Kinds"

SELECT c.relname::text, c.reltuples::int, c.relpages / 100 FROM pg_catalog.pg_class c WHERE relname IN ('tt_events', 'tt Kinds', 'tt_index') GROUP BY c.oid

SELECT pg_relation_size('tt_events') / 1000000, pg_catalog.pg_relation_size('tt_events', 'main') / 1000000, pg_relation_size('"tt Kinds"'), pg_table_size(NULL), pg_table_size(1)

-- params: tt_events
SELECT s / 1000000 FROM pg_total_relation_size($1::text) s

SELECT DISTINCT pg_table_size(oid) / 1000000 FROM pg_class WHERE relname = 'tt_events' ORDER BY pg_table_size(oid) / 1000000

SELECT pg_indexes_size('tt_missing')

-- expect: refused
SELECT pg_relation_size(unnest(ARRAY['tt_events', 'tt_index']))

-- expect: refused
SELECT relid::regclass, pg_table_size(relid::regclass) FROM pg_stat_user_tables WHERE relname = 'tt_events' GROUP BY 1

BEGIN ISOLATION LEVEL REPEATABLE READ

SELECT sum(pg_relation_size(relid))::int / 1000000, count(*) FROM pg_stat_user_tables WHERE pg_stat_user_tables.relname IN ('tt_events', 'tt Kinds')

SELECT count(*) FROM tt_events WHERE user_id = 1

SELECT last_value + 0, pg_sequence_last_value('"tt Kinds_id_seq"') FROM pg_sequences WHERE sequencename = 'tt Kinds_id_seq'

COMMIT

SELECT count(*) FROM (TABLE pg_stat_user_indexes) i WHERE indexrelname = 'tt_index'

PREPARE tt_size(text) AS SELECT pg_relation_size($1) / 1000000

-- protocol: simple
EXECUTE tt_size('tt_events')

DEALLOCATE tt_size

COPY (SELECT pg_relation_size('"tt Kinds"')) TO STDOUT

DROP TABLE tt_events, "tt Kinds"
