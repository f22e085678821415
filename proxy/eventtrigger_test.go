package proxy

import (
	"strings"
	"testing"
)

func TestEventTriggers(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	function := func(name, returns, body string) {
		c.want("CREATE FUNCTION "+name+"() RETURNS "+returns+" LANGUAGE plpgsql AS $$ BEGIN "+body+"; END $$", "C:CREATE FUNCTION Z:I")
	}
	function("note", "void", "INSERT INTO public.r VALUES (1, clock_timestamp())")
	function("direct", "event_trigger", "UPDATE public.r AS x SET v = tg_tag")
	function("calling", "event_trigger", "PERFORM public.Note ()")
	c.does("CREATE PROCEDURE noting() LANGUAGE plpgsql AS 'BEGIN PERFORM public.note(); END'")
	function("by_call", "event_trigger", "CALL public.noting()")
	function("building", "event_trigger", "EXECUTE format('DELETE FROM %I', 'r')")
	function("guard", "event_trigger", "RAISE 'no INSERT, UPDATE or DELETE rights are enough to drop a table'")
	for _, name := range []string{"direct", "calling", "by_call", "building"} {
		c.want("CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION "+name+"()", "E:0A000 Z:I")
	}

	c.want("CREATE EVENT TRIGGER e ON ddl_command_start WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION guard()", "C:CREATE EVENT TRIGGER Z:I")
	c.want("DROP TABLE r", "E:P0001 Z:I")

	// The function begins to write later.
	c.want("CREATE OR REPLACE FUNCTION guard() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN PERFORM public.note(); END'", "C:CREATE FUNCTION Z:I")
	for _, sql := range []string{"DROP TABLE t", "CREATE TEMP TABLE scratch (a int)", "CREATE INDEX ON t (v)"} {
		c.want(sql, "E:0A000 Z:I")
	}
	c.want("TRUNCATE t", "C:TRUNCATE TABLE Z:I")
	c.want("ALTER EVENT TRIGGER e DISABLE", "C:ALTER EVENT TRIGGER Z:I")
	c.want("CREATE INDEX ON t (v)", "C:CREATE INDEX Z:I")
	if got := c.query("BEGIN; ALTER EVENT TRIGGER e ENABLE; DROP TABLE t"); !strings.HasSuffix(got, "E:0A000 Z:E") {
		t.Errorf("DROP TABLE after ENABLE in one transaction = %s, want 0A000", got)
	}
	c.want("ROLLBACK; DROP EVENT TRIGGER e", "C:ROLLBACK C:DROP EVENT TRIGGER Z:I")
	c.want("SELECT count(*) FROM r", "T D:0 C:SELECT 1 Z:I")
}

// TestEventTriggerNotifies: an API server hears once of each change of the schema.
func TestEventTriggerNotifies(t *testing.T) {
	k := newKit(t)
	c, listener := k.connect(), k.connect()
	c.want(`CREATE FUNCTION tell() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
IF tg_tag <> 'CREATE SCHEMA' THEN NOTIFY api, 'reload'; END IF; END $$`, "C:CREATE FUNCTION Z:I")
	c.want("CREATE EVENT TRIGGER e ON ddl_command_end EXECUTE FUNCTION tell()", "C:CREATE EVENT TRIGGER Z:I")
	listener.want("LISTEN api", "C:LISTEN Z:I")
	c.want("CREATE TABLE watched (user_id int PRIMARY KEY)", "C:CREATE TABLE Z:I")
	c.want("NOTIFY api, 'end'", "C:NOTIFY Z:I")
	if got := listener.answer("A") + " " + listener.answer("A"); got != "A:reload A:end" {
		t.Errorf("notifications: %s, want A:reload A:end", got)
	}
	for range kitShards {
		k.connect().want("SELECT evtenabled FROM pg_event_trigger", "T D:O C:SELECT 1 Z:I")
	}

	k.ask(1, "ALTER EVENT TRIGGER e ENABLE; SELECT 1")
	c.want("DROP TABLE watched", "E:0A000 Z:I")
	c.want("ALTER EVENT TRIGGER e ENABLE", "C:ALTER EVENT TRIGGER Z:I")
	c.want("DROP TABLE watched", "C:DROP TABLE Z:I")

	// The other shards would lack the privilege.
	c.want(`CREATE FUNCTION share() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN GRANT SELECT ON r TO PUBLIC; NOTIFY api; END'`, "C:CREATE FUNCTION Z:I")
	c.want("CREATE EVENT TRIGGER f ON ddl_command_end WHEN TAG IN ('COMMENT') EXECUTE FUNCTION share()", "C:CREATE EVENT TRIGGER Z:I")
	c.want("COMMENT ON TABLE r IS 'x'", "E:0A000 Z:I")
	c.want("DROP EVENT TRIGGER e, f", "C:DROP EVENT TRIGGER Z:I")
}
