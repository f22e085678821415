--- What consumers of changes, migration tools and pg_dump ask. TestChanges has the replication slots.

CREATE TABLE tl_rows (user_id int, n int)

INSERT INTO tl_rows VALUES (1, 0), (2, 1), (3, 1), (4, 1)

SELECT pg_logical_emit_message(true, 'beat', '') > '0/0'

SELECT pg_current_wal_lsn() > '0/0', pg_current_wal_flush_lsn > '0/0' FROM pg_current_wal_flush_lsn()

SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = 'tl_none'

-- expect: refused
SELECT pg_drop_replication_slot('tl_' || n) FROM tl_rows WHERE n > 1

CREATE TABLE tl_plans (a int, b boolean)

CREATE FUNCTION tl_touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'

CREATE TRIGGER a BEFORE UPDATE ON tl_plans FOR EACH ROW EXECUTE FUNCTION tl_touch()

CREATE TRIGGER b BEFORE UPDATE ON tl_plans FOR EACH ROW WHEN (NEW.b) EXECUTE FUNCTION tl_touch()

CREATE TRIGGER c BEFORE UPDATE ON tl_plans FOR EACH ROW WHEN ((NEW.b OR OLD.b) AND (NEW.a > 1 OR OLD.a > 1)) EXECUTE FUNCTION tl_touch()

CREATE TRIGGER d BEFORE UPDATE ON tl_plans FOR EACH ROW WHEN (NEW.b OR NEW.a > 1) EXECUTE FUNCTION tl_touch('x')

CREATE TRIGGER e BEFORE UPDATE ON tl_plans FOR EACH ROW WHEN (OLD.* IS DISTINCT FROM NEW.*) EXECUTE FUNCTION tl_touch()

SELECT pg_get_triggerdef(oid), pg_get_triggerdef(oid, true) FROM pg_trigger WHERE tgrelid = 'tl_plans'::regclass ORDER BY tgname

SELECT action_condition FROM information_schema.triggers WHERE event_object_table = 'tl_plans' ORDER BY trigger_name

DROP TABLE tl_rows, tl_plans

DROP FUNCTION tl_touch
