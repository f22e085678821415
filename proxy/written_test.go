package proxy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// TestReadsWhatOthersWrote: what one session was told is written the others read, in whatever way it was written. A replica that lacks it
// answers for other keys.
func TestReadsWhatOthersWrote(t *testing.T) {
	r := newReplicated(t, 0)
	k0, k1, still := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0)), itoa(r.keyOn(0, 1))
	writer, reader := r.connect(), r.connect()
	writer.want("INSERT INTO t VALUES ("+k0+", '0'), ("+k1+", '0'), ("+still+", '0')", "C:INSERT 0 3 Z:I")
	writer.want("INSERT INTO r VALUES (1, '0')", "C:INSERT 0 1 Z:I")
	writer.want("PREPARE p AS UPDATE t SET v = $1 WHERE user_id = $2", "C:PREPARE Z:I")
	ofKey := "SELECT v FROM t WHERE user_id = "
	reads := []string{
		ofKey + k0,
		"SELECT v FROM t WHERE user_id IN (" + k0 + ", " + k1 + ") ORDER BY v::int DESC LIMIT 1",
		"SELECT max(v::int) FROM t",
		"SELECT v FROM t ORDER BY v::int DESC",
		"SELECT v FROM t WHERE user_id = " + k0 + " UNION ALL SELECT v FROM t WHERE user_id = " + still,
		"SELECT a.v FROM t a WHERE a.v = (SELECT max(b.v::int)::text FROM t b) AND a.user_id = " + k0,
	}
	for _, sql := range append(reads, ofKey+still, "SELECT v FROM r") {
		r.settled(reader, sql)
	}
	r.pauseReplay()
	defer r.resumeReplay()

	one := "UPDATE t SET v = '%[1]d' WHERE user_id = " + k0
	query := func(sql string) []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{&pgproto3.Query{String: sql}}
	}
	for i, write := range []struct {
		sql   []pgproto3.FrontendMessage
		keyed bool // it is known whose rows are written
	}{
		{query(one), true},
		{join(run(one)), true},
		{query("UPDATE t SET v = '%[1]d' WHERE user_id IN (" + k0 + ", " + k1 + ")"), true},
		{join(run("UPDATE t SET v = '%[1]d' WHERE user_id = ANY ('{" + k1 + "," + k0 + "}')")), true},
		{query("INSERT INTO t VALUES (" + k0 + ", '%[1]d'), (" + k1 + ", '%[1]d') ON CONFLICT (user_id) DO UPDATE SET v = excluded.v"), true},
		{query("DELETE FROM t WHERE user_id = " + k0 + "; INSERT INTO t VALUES (" + k0 + ", '%[1]d')"), true},
		{query("BEGIN; " + one + "; COMMIT"), true},
		{query("EXECUTE p ('%[1]d', " + k0 + ")"), true},
		{query("WITH w AS (" + one + " RETURNING v) SELECT v FROM w"), true},
		{join(run("UPDATE t SET v = '%[1]d' WHERE user_id = "+k1), run(one)), true},
		{join([]pgproto3.FrontendMessage{parse("", one), bind("p", ""), parse("", ofKey+still), bind("", ""), executeM("p", 0)}), false},
		{query("UPDATE t SET v = '%[1]d'"), false},
		{query("UPDATE t SET v = '%[1]d' WHERE v >= ''"), false},
		{query("INSERT INTO t SELECT user_id, '%[1]d' FROM t ON CONFLICT (user_id) DO UPDATE SET v = excluded.v"), false},
		{query("DO $$ BEGIN " + one + "; END $$ /* shardproxy: key=" + k0 + " */"), false},
	} {
		v := i + 1
		for j, m := range write.sql {
			switch m := m.(type) {
			case *pgproto3.Query:
				write.sql[j] = &pgproto3.Query{String: strings.ReplaceAll(m.String, "%[1]d", fmt.Sprint(v))}
			case *pgproto3.Parse:
				write.sql[j] = parse(m.Name, strings.ReplaceAll(m.Query, "%[1]d", fmt.Sprint(v)))
			}
		}
		if got := writer.roundTrip(write.sql...); strings.Contains(got, "E:") {
			t.Errorf("write %d: %s, want an answer that has no error", v, got)
			continue
		}
		for _, sql := range reads {
			for protocol, messages := range byAllProtocols(sql) {
				for _, c := range []*client{reader, writer} {
					if got := c.roundTrip(messages...); !strings.Contains(got, fmt.Sprintf("D:%d ", v)) {
						t.Errorf("write %d, %s, %s: %s, want an answer that contains %v", v, protocol, sql, got, fmt.Sprintf("D:%d ", v))
					}
				}
			}
		}
		if write.keyed {
			waitFor(t, fmt.Sprintf("others read from the replica after write %d", v), func() bool {
				before, _ := r.reads()
				r.connect().query(ofKey + still)
				after, _ := r.reads()
				return after > before
			})
		}
	}

	writer.want("UPDATE r SET v = 'x'", "C:UPDATE 1 Z:I")
	for _, sql := range []string{"SELECT v FROM r", "SELECT r.v FROM t, r WHERE user_id = " + still} {
		reader.want(sql, "T D:x C:SELECT 1 Z:I")
	}
	r.atRest()
}

// TestReadsWhatIsNotNamed is TestReadsWhatOthersWrote for what concerns rows of more keys than it names.
func TestReadsWhatIsNotNamed(t *testing.T) {
	r := newReplicated(t, 0)
	k0, k1, still := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0)), itoa(r.keyOn(0, 1))
	ofKey := "SELECT v FROM t WHERE user_id = "
	writer, reader := r.connect(), r.connect()
	writer.want("INSERT INTO t VALUES ("+k0+", '0'), ("+still+", '0')", "C:INSERT 0 2 Z:I")
	writer.want("INSERT INTO r VALUES (1, '0')", "C:INSERT 0 1 Z:I")
	writer.query("CREATE TABLE c (user_id bigint, email text UNIQUE, v text)")
	writer.want("INSERT INTO c VALUES ("+still+", 'a', '0')", "C:INSERT 0 1 Z:I")
	writer.want("CREATE TABLE g (user_id bigint PRIMARY KEY, v text)", "C:CREATE TABLE Z:I")
	writer.want("CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN UPDATE t SET v = NEW.v WHERE user_id = "+still+"; RETURN NEW; END $$",
		"C:CREATE FUNCTION Z:I")
	writer.want("CREATE TRIGGER pass AFTER INSERT ON g FOR EACH ROW EXECUTE FUNCTION pass()", "C:CREATE TRIGGER Z:I")
	bound := r.connect()
	bound.want("SET shardproxy.key = '"+k0+"'", "C:SET Z:I")
	for i, test := range []struct {
		write  []string
		reader *client
		read   string
	}{
		{[]string{"UPDATE t SET v = '%[1]d' WHERE user_id = " + k0}, bound, ofKey + k0},
		{[]string{"UPDATE t SET v = '%[1]d' WHERE user_id = " + still}, reader, "SELECT max(v::int) FROM t /* shardproxy: key=" + k0 + " */"},
		{[]string{"UPDATE t SET v = '%[1]d' /* shardproxy: key=" + k0 + " */"}, reader, ofKey + still},
		{[]string{"UPDATE t SET v = '%[1]d' /* shardproxy: shard=s1 */; UPDATE t SET v = 'x' WHERE user_id = " + k0}, reader, ofKey + still},
		{
			[]string{"INSERT INTO c VALUES (" + k0 + ", 'a', '%[1]d') ON CONFLICT (email) DO UPDATE SET v = excluded.v"},
			reader, "SELECT v FROM c WHERE user_id = " + still,
		},
		{
			[]string{
				"BEGIN", "UPDATE t SET v = '0' WHERE user_id = " + k0, "SET shardproxy.key = '" + k0 + "'",
				"DELETE FROM t WHERE user_id = " + still, "COPY t FROM STDIN", "COMMIT", "RESET shardproxy.key",
			},
			reader, ofKey + still,
		},
		{[]string{"INSERT INTO g VALUES (" + k0 + ", '%[1]d')"}, reader, ofKey + still},
		{[]string{"DELETE FROM g", "INSERT INTO g VALUES (" + k0 + ", '%[1]d')"}, writer, ofKey + still},
		{[]string{"DELETE FROM g", "INSERT INTO g VALUES (" + k0 + ", '%[1]d'), (" + k1 + ", '%[1]d')"}, writer, ofKey + still},
		{[]string{"UPDATE r SET v = (random() * 0)::int + %[1]d"}, writer, "SELECT r.v FROM r, t WHERE user_id = " + still},
	} {
		r.resumeReplay()
		r.settled(test.reader, test.read)
		r.pauseReplay()
		v := fmt.Sprint(1 + i)
		for _, sql := range test.write {
			if sql = strings.ReplaceAll(sql, "%[1]d", v); strings.HasPrefix(sql, "COPY") {
				writer.send(&pgproto3.Query{String: sql}, &pgproto3.CopyData{Data: []byte(still + "\t" + v + "\n")}, &pgproto3.CopyDone{})
				if got := writer.answer("Z"); !strings.Contains(got, "C:COPY 1") {
					t.Errorf("%s: %s, want an answer that contains C:COPY 1", sql, got)
				}
			} else if got := writer.query(sql); strings.Contains(got, "E:") {
				t.Errorf("%s: %s, want an answer that has no error", sql, got)
			}
		}
		if got := test.reader.value(test.read); got != v {
			t.Errorf("behind %q, %s gives %s, not %s", test.write, test.read, got, v)
		}
	}

	r.resumeReplay()
	r.atRest()
}

// TestReadOnlyFindsOwnWrites: a transaction that has to stay with a replica has one with all that its session has written, and others read there.
func TestReadOnlyFindsOwnWrites(t *testing.T) {
	r := newReplicated(t, 0)
	a, b, written := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0)), itoa(r.keyOn(1, 1))
	ofKey := "SELECT v FROM t WHERE user_id = "
	c := r.connect()
	c.want("INSERT INTO t VALUES ("+a+", '0'), ("+b+", '0'), ("+written+", '0')", "C:INSERT 0 3 Z:I")
	r.settled(c, "SELECT count(*) FROM t")
	r.pauseReplay()
	defer r.resumeReplay()
	c.want("UPDATE t SET v = '1' WHERE user_id = "+written, "C:UPDATE 1 Z:I")
	for _, level := range []string{"READ COMMITTED", "REPEATABLE READ"} {
		c.want("BEGIN READ ONLY ISOLATION LEVEL "+level, "C:BEGIN Z:T")
		c.want(ofKey+a, "T D:0 C:SELECT 1 Z:T")
		c.want("DECLARE x CURSOR FOR "+ofKey+b, "C:DECLARE CURSOR Z:T")
		c.want(ofKey+written, "T D:1 C:SELECT 1 Z:T")
		c.want("COMMIT", "C:COMMIT Z:I")

		waitFor(t, "a replica answers others, "+level, func() bool {
			before, _ := r.reads()
			other := r.connect()
			other.want("BEGIN READ ONLY ISOLATION LEVEL "+level, "C:BEGIN Z:T")
			other.want(ofKey+b, "T D:0 C:SELECT 1 Z:T")
			other.want("COMMIT", "C:COMMIT Z:I")
			after, _ := r.reads()
			return after == before+1
		})
	}
	r.atRest()
}
