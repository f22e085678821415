package proxy

import (
	"fmt"
	"strings"
	"testing"
)

// anomalies are interleavings of up to three transactions, after those of the test suite Hermitage. The accounts A, B and C are on three shards, and begin
// with 0. D and E are no accounts yet. A step is the number of its transaction, "&" if it waits for a lock, its SQL, and after "=>" a part of the answer that
// the anomaly has. The anomaly has happened if all these parts came, and no error.
var anomalies = []struct {
	name      string
	prevented int // the lowest level that prevents it in PostgreSQL, as an index of isolationLevels
	steps     string
}{
	{"dirty write", 0, `1 A=1; 2& A=2; 1 B=1; 1 COMMIT; 2 B=2; 2 COMMIT; 3 SELECT count(DISTINCT n) FROM accounts WHERE n > 0 => D:2`},
	{"aborted read", 0, `1 A=1; 1 B=1; 2 SUM => D:2; 1 ROLLBACK; 2 COMMIT`},
	{"intermediate read", 0, `1 A=1; 1 B=5; 2 SUM => D:6; 1 A=2; 1 COMMIT; 2 COMMIT`},
	{"circular information flow", 0, `1 A=1; 2 B=2; 1 B? => D:2; 2 A? => D:1; 1 COMMIT; 2 COMMIT`},
	{"observed transaction vanishes", 0, `1 A=1; 1 B=1; 2& A=2; 1 COMMIT; 3 A? => D:1; 2 B=2; 3 B? => D:0; 2 COMMIT; 3 COMMIT`},
	{"phantom", 1, `1 SELECT FROM accounts WHERE n = 3; 2 INSERT INTO accounts VALUES (E, 3); 2 COMMIT; 1 SUM => D:3; 1 COMMIT`},
	{"phantom in the condition of a write", 1, `1 UPDATE accounts SET n = n + 1; 2& DELETE FROM accounts WHERE n = 0 => DELETE 0; 1 COMMIT; 2 COMMIT`},
	{"lost update", 1, `1 A?; 1 B?; 2 B?; 2 A?; 1 B=1; 2& B=1; 1 COMMIT; 2 COMMIT`},
	{"read skew", 1, `1 A? => D:0; 2 A=1; 2 B=1; 2 COMMIT; 1 B? => D:1; 1 COMMIT`},
	{"read skew by a condition", 1, `1 A? => D:0; 2 A=1; 2 B=1; 2 COMMIT; 1 SELECT max(n) FROM accounts => D:1; 1 COMMIT`},
	{"read skew by a write", 1, `1 A? => D:0; 2 A=1; 2 B=1; 2 COMMIT; 1 DELETE FROM accounts WHERE n = 1 AND user_id = B => DELETE 1; 1 COMMIT`},
	{
		"read skew with a reference table", 1,
		`1 A? => D:0; 2 INSERT INTO r VALUES (1, ''); 2 COMMIT; 1 SELECT count(*) FROM r, accounts WHERE user_id = B => D:1; 1 COMMIT`,
	},
	{"a moved row is seen twice", 1, `1 A? => D:0; 2 UPDATE accounts SET user_id = E WHERE user_id = A; 2 COMMIT; 1 E? => D:0; 1 COMMIT`},
	{"write skew", 2, `1 A?; 1 B?; 2 A?; 2 B?; 1 A=1; 2 B=1; 1 COMMIT; 2 COMMIT`},
	{"write skew on blind writes", 2, `1 A? => D:0; 2 B? => D:0; 1 B=1; 2 A=1; 1 COMMIT; 2 COMMIT`},
	{"double booking", 2, `1 SUM => D:0; 2 SUM => D:0; 1 INSERT INTO accounts VALUES (D, 7); 2 INSERT INTO accounts VALUES (E, 7); 1 COMMIT; 2 COMMIT`},
	{"cycle of three", 2, `1 A?; 2 B?; 3 C?; 1 B=1; 2 C=1; 3 A=1; 1 COMMIT; 2 COMMIT; 3 COMMIT`},
	{
		"write skew with a reference table", 2,
		`1 SELECT count(*) FROM r, accounts WHERE user_id = B; 2 A?; 1 A=1; 2 INSERT INTO r VALUES (1, ''); 1 COMMIT; 2 COMMIT`,
	},
	{"read-only anomaly", 2, `1 A? => D:0; 1 B?; 2 A=1; 2 COMMIT; 3 SET TRANSACTION READ ONLY; 3 A? => D:1; 3 B? => D:0; 3 COMMIT; 1 B=2; 1 COMMIT`},
	{"read-only anomaly, not declared", 2, `1 A? => D:0; 1 B?; 2 A=1; 2 COMMIT; 3 A? => D:1; 3 B? => D:0; 3 COMMIT; 1 B=2; 1 COMMIT`},
}

var isolationLevels = []string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"}

// interleaver runs steps on one PostgreSQL, or through the proxy.
type interleaver struct {
	*kit
	clients [3]*client
	sql     *strings.Replacer
	runs    int
}

func newInterleaver(k *kit, connect func(...string) *client) *interleaver {
	x := &interleaver{kit: k, clients: [3]*client{connect(), connect(), connect()}}
	x.clients[0].does("CREATE TABLE accounts (user_id bigint PRIMARY KEY, n bigint)")
	pairs := []string{"SUM", "SELECT sum(n) FROM accounts"}
	for i, name := range []string{"A", "B", "C", "D", "E"} {
		key := itoa(k.keyOn(i%kitShards, i/kitShards))
		pairs = append(pairs, name+"?", "SELECT n FROM accounts WHERE user_id = "+key, "("+name+",", "("+key+",", "= "+name, "= "+key)
		for _, n := range []string{"1", "2", "5"} {
			pairs = append(pairs, name+"="+n, "UPDATE accounts SET n = "+n+" WHERE user_id = "+key)
		}
	}
	x.sql = strings.NewReplacer(pairs...)
	return x
}

// happens reports whether the steps show their anomaly, and lists the answers.
func (x *interleaver) happens(level, steps string) (happened bool, answers []string) {
	x.clients[0].does(x.sql.Replace("DELETE FROM r; DELETE FROM accounts; INSERT INTO accounts VALUES (A, 0), (B, 0), (C, 0)"))
	for _, c := range x.clients {
		c.does("BEGIN ISOLATION LEVEL " + level)
	}
	x.runs++
	happened = true
	var waiting [3]func()
	for step := range strings.SplitSeq(steps, "; ") {
		who, rest, _ := strings.Cut(step, " ")
		text, want, _ := strings.Cut(rest, " => ")
		i, sql := who[0]-'1', x.sql.Replace(text)
		if strings.HasSuffix(text, "?") { // a statement whose transaction has failed would take a cut of all shards
			sql = strings.Replace(sql, " n ", fmt.Sprintf(" n AS run%d ", x.runs), 1)
		}
		if waiting[i] != nil {
			waiting[i]()
		}
		answer := x.clients[i].ask(sql)
		waiting[i] = func() {
			got := <-answer
			happened, answers, waiting[i] = happened && strings.Contains(got, want) && !strings.Contains(got, "E:"), append(answers, step+": "+got), nil
			if _, code, failed := strings.Cut(got, "E:"); failed && !strings.HasPrefix(code, "40001") && !strings.HasPrefix(code, "25P02") {
				x.t.Errorf("%s: %s = %s, want success or 40001", level, sql, got)
			}
		}
		if strings.HasSuffix(who, "&") {
			waitFor(x.t, step+" waits", func() bool { return x.count(0, "SELECT pid FROM pg_locks WHERE NOT granted") > 0 })
		} else {
			waiting[i]()
		}
	}
	for _, c := range x.clients {
		c.query("ROLLBACK")
	}
	return happened, answers
}

// TestAnomalies: at each level, the proxy prevents the anomalies that PostgreSQL prevents, and no others.
func TestAnomalies(t *testing.T) {
	k := newKit(t)
	k.pg.Exec(t, "postgres", "CREATE DATABASE unsharded")
	defer k.pg.Exec(t, "postgres", "DROP DATABASE unsharded WITH (FORCE)")
	k.pg.Exec(t, "unsharded", kitSchema)
	systems := map[string]*interleaver{
		"PostgreSQL": newInterleaver(k, func(...string) *client { return k.directTo("unsharded") }),
		"the proxy":  newInterleaver(k, k.connect),
	}
	for _, a := range anomalies {
		for i, level := range isolationLevels {
			for name, x := range systems {
				if got, answers := x.happens(level, a.steps); got != (i < a.prevented) {
					t.Errorf("%s at %s on %s: happened = %v, want %v\n%s", a.name, level, name, got, !got, strings.Join(answers, "\n"))
				}
			}
		}
	}
	k.atRest()
}
