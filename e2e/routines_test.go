package e2e

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/internal/pgtest"
)

// routineTypes are families of types and of values. Most values of a family can be assigned to most of its types, with some loss.
var routineTypes = []struct{ types, values string }{
	{
		"int; bigint; numeric(4, 1); float4; positive; bool; money; jsonb; text",
		"1; 0; -2; 2.55; 1e4; '7'; 0.1::float8 + 0.2; '3'::json; '1.5'::jsonb; true; NULL; 'NaN'::numeric; (SELECT count(*) FROM things)",
	},
	{
		`text; varchar(3); char(4); name; "char"; short; mood; bytea; things.s%TYPE`,
		`'low'; 'abcdef'; ''; 'a  '::char(3); E'"\\\n'; 'é'''; 'high'::mood; 'NULL'; NULL; true; '10.0.0.1'::inet; (SELECT max(s) FROM things)`,
	},
	{
		"date; timestamp(0); timestamptz; time; interval; interval hour; text",
		"'3'; '2020-02-03'; timestamptz '2020-02-03 04:05:06.7+09'; interval '-1 day' - interval '150 min'; date 'infinity'; NULL",
	},
	{
		"int[]; text[]; short[]; varchar(2)[]; numeric(3, 1)[]; text",
		`'{}'; ARRAY[1, NULL]; '[0:1]={1,2}'; ARRAY[[1.25], [2]]; ARRAY['abcd', '"']; NULL; ARRAY(SELECT user_id FROM things ORDER BY 1)`,
	},
	{
		"pair; things; text",
		`ROW(1, 'x'); ROW(1.5, true); ROW(NULL, NULL); ROW(2, 'a "b"')::pair; ROW(3); ROW(1, 'abcdef'::text); NULL::pair; ` +
			"(SELECT t FROM things t WHERE user_id = 2); ROW((SELECT max(user_id) FROM things), 'y'::text)",
	},
}

// routineForms are statements. In them @v is a variable, @e a value or variable, @n a small number, and @s a further statement.
var routineForms = []string{
	"@v := @e", "@v := @e",
	"@v := (SELECT @e FROM things ORDER BY user_id LIMIT 1)", "SELECT @e INTO @v", "SELECT @e, @e INTO @v, k FROM things WHERE user_id = @n",
	"SELECT @e INTO STRICT @v FROM things WHERE user_id <= @n", "SELECT * INTO @v FROM things WHERE user_id = @n", "EXECUTE 'SELECT $1' INTO @v USING @e",
	"SELECT @v, @e AS x INTO r; r.x := @e; RAISE NOTICE '% %', to_json(r), pg_typeof(r.x)", "p.b := @e", "p.a := @e", "list[@n] := @e",
	"UPDATE things SET s = @e WHERE user_id = @n RETURNING * INTO r; RAISE NOTICE '% %', r, pg_typeof(r.s)",
	"PERFORM FROM things WHERE user_id < @n; GET DIAGNOSTICS k = ROW_COUNT", "k := CASE WHEN current_user = '' THEN 1 / (k - k) ELSE @n END",
	"IF @e IS NULL THEN @s; ELSE @s; END IF", "IF @e THEN @s; END IF", "CASE k WHEN 0, @n THEN @s; END CASE",
	"FOR i IN 1..@n LOOP k := k + i; @s; EXIT WHEN i = @n; END LOOP", "FOREACH k IN ARRAY ARRAY[@n, @n] LOOP @s; END LOOP",
	"FOR k IN SELECT user_id FROM things WHERE user_id < @n ORDER BY 1 LOOP @s; END LOOP",
	"FOR r IN SELECT @e AS x FROM generate_series(1, @n) LOOP @v := r.x; END LOOP",
	"DECLARE x a%TYPE NOT NULL := @e; BEGIN @v := x; END", "BEGIN @s; RAISE unique_violation; EXCEPTION WHEN integrity_constraint_violation THEN @s; END",
	"SET LOCAL intervalstyle = sql_standard; @s; SET LOCAL intervalstyle = iso_8601", "SET LOCAL timezone = 'Asia/Kolkata'",
}

var routineHole = regexp.MustCompile(`@\w`)

// randomRoutine returns the statements that make and call a routine. It reports its variables after each statement, and the SQLSTATE of each error.
func randomRoutine(random *rand.Rand, number int) []string {
	pick := func(list string) string {
		items := strings.Split(list, "; ")
		return items[random.IntN(len(items))]
	}
	family := routineTypes[number%len(routineTypes)]
	var fill func(hole string) string
	fill = func(hole string) string {
		switch {
		case hole == "@s":
			return routineHole.ReplaceAllStringFunc(routineForms[random.IntN(len(routineForms))], fill)
		case hole == "@n":
			return fmt.Sprint(random.IntN(4))
		case hole == "@v" || random.IntN(3) == 0:
			return pick("a; b; c")
		}
		return pick(family.values)
	}
	body := fmt.Sprintf("DECLARE a %s; b %s; c %s; k int := 0; r record; p pair; list text[]; BEGIN%s",
		pick(family.types), pick(family.types), pick(family.types), spreads)
	for range 6 {
		body += "\nBEGIN " + fill("@s") + "; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLSTATE; END; RAISE NOTICE '%', (a, b, c, k, p, list, found);"
	}
	if number%4 > 0 {
		return []string{"DO $$ " + body + " END $$"}
	}
	set, result := "", pick("RETURN @e; RETURN NEXT @e; RETURN QUERY SELECT @e")
	if result != "RETURN @e" {
		set = "SETOF"
	}
	body += "\n" + routineHole.ReplaceAllStringFunc(result, fill)
	return []string{
		fmt.Sprintf("CREATE FUNCTION f%d() RETURNS %s %s LANGUAGE plpgsql AS $$ %s; END $$", number, set, pick(family.types), body),
		fmt.Sprintf("SELECT %s f%d()", pick("; * FROM"), number),
	}
}

// TestRandomRoutines compares seeded routines that the proxy interprets.
func TestRandomRoutines(t *testing.T) {
	count, refused := 300, 0
	if testing.Short() {
		count = 60
	}
	random, d := pgtest.Random(t), routineDiffer(t)
	for _, sql := range []string{
		"CREATE TYPE pair AS (a int, b text); CREATE TYPE mood AS ENUM ('low', 'high')",
		"CREATE DOMAIN short AS varchar(3); CREATE DOMAIN positive AS int CHECK (VALUE > 0)",
		"CREATE TABLE things (user_id int PRIMARY KEY, s short)",
		"INSERT INTO things SELECT g, g FROM generate_series(1, 8) g",
	} {
		d.plain.must(t, sql)
		d.proxy.must(t, sql)
	}
	for i := 0; i < count && d.differences < differencesShow; i++ {
		d.run = variants[i%3%2].run
		for _, sql := range randomRoutine(random, i) {
			if !d.equalOrRefused(&entry{file: "routine", line: i, sql: sql}) {
				refused++
			}
		}
	}
	d.compare(&entry{file: "rows", sql: "SELECT * FROM things", expect: "equal"})
	if refused > count/10 {
		t.Errorf("%d of %d routines were refused, want at most a tenth", refused, count)
	}
}

// TestRoutineNoticeComesAtOnce: the client has a notice while the block still waits for a lock, which is only released then.
func TestRoutineNoticeComesAtOnce(t *testing.T) {
	client, holder := routineDiffer(t).proxy, connect(t, proxyDSN)
	holder.must(t, "BEGIN; SELECT pg_advisory_xact_lock(6464)")
	client.send(&pgproto3.Query{String: "DO $$ BEGIN" + spreads + "RAISE NOTICE 'begun'; PERFORM pg_advisory_xact_lock(6464); END $$"})
	client.flush()
	tr := new(transcript)
	client.next(tr)
	holder.must(t, "COMMIT")
	client.untilReady(tr, nil)
	if got, want := strings.Join(tr.lines, ", "), `notice NOTICE 00000 "begun", tag DO, ready I`; got != want {
		t.Errorf("the block gives %s, want %s", got, want)
	}
}
