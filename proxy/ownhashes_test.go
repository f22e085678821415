package proxy

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/cluster"
)

// sendsText reports whether a shard gets a text while f runs.
func (k *kit) sendsText(text string, f func()) (sent bool) {
	var rules []*midRule
	for _, m := range k.mid {
		r := m.on(text, holdBack)
		close(r.pass)
		rules = append(rules, r)
	}
	f()
	for i, m := range k.mid {
		sent = m.disarm(rules[i]) || sent
	}
	return sent
}

// TestProxyHashesUsualValues finds rows under a limit that refuses a statement on several shards.
func TestProxyHashesUsualValues(t *testing.T) {
	k := newKit(t)
	c := k.beside(func(c *cluster.Config) { c.Scatters.Shards = 1 }).connect()
	c.does("CREATE TABLE members (user_id bigint PRIMARY KEY, email varchar(40), token bytea UNIQUE, born date UNIQUE, seen timestamptz UNIQUE, " +
		"team int, head bool, since timestamp(0), UNIQUE (team, head, since))")
	c.does("CREATE UNIQUE INDEX ON members (lower(email))")
	key := itoa(k.keyOn((c.home()+1)%kitShards, 0))
	c.does("INSERT INTO members VALUES (" + key + ", 'Ida@x', 'abc', '2000-01-02', '2020-03-04 05:06:07.5+00', 1, true, '1999-01-02 03:04:05')")
	c.does("SET timezone = 'Asia/Tokyo'; SET datestyle = DMY")
	const query, hashing = "SELECT user_id FROM members WHERE ", "hash_record_extended"
	found := "D:" + key + " C:SELECT 1 Z:I"
	for _, test := range []struct {
		where, value string
		byShard      bool
	}{
		{"token = $1", `\x616263`, false},
		{"token = $1", `\141bc`, true},
		{"token IN ('x', NULL, $1::bytea)", "abc", false},
		{"token = ANY ($1::bytea[])", `{x,"\\x616263"}`, false},
		{"born = $1", "2000-01-02", false},
		{"born = $1", "02-01-2000", true},
		{"born = ANY (ARRAY[date '2001-01-01', $1])", "2000-01-02", false},
		{"born = $1::timestamptz::date", "2000-01-01 23:00:00+00", true},
		{"seen = $1", "2020-03-04T01:36:07.5-03:30", false},
		{"seen = $1", "2020-03-04 14:06:07.5", true},
		{"team = 1 AND head = true AND since = $1", "1999-01-02 03:04:05", false},
		{"team = 1 AND head = $1 AND since = timestamp '1999-01-02 03:04:05'", "t", false},
		{"lower(email) = lower($1)", "iDA@X", false},
		{"lower(email) = lower($1)", "IDA@X", true},
	} {
		for protocol, ask := range map[string]func(){
			"extended": func() { c.wantPipe("1 2 "+found, join(run(query+test.where, test.value))...) },
			"simple":   func() { c.want(query+strings.Replace(test.where, "$1", "'"+test.value+"'", 1), "T "+found) },
		} {
			if got := k.sendsText(hashing, ask); got != test.byShard {
				t.Errorf("%s with %s, %s: a shard hashes: %v, want %v", test.where, test.value, protocol, got, test.byShard)
			}
		}
	}
	binary := &pgproto3.Bind{ParameterFormatCodes: []int16{1}, Parameters: [][]byte{{0, 0, 0, 1}}}
	if k.sendsText(hashing, func() { c.wantPipe("1 2 "+found, parse("", query+"born = $1"), binary, executeM("", 0), syncM) }) {
		t.Error("a shard hashes a binary date, want the proxy")
	}

	// As a timestamptz, this text is another day than as a date.
	declared := &pgproto3.Parse{Query: query + "born = $1", ParameterOIDs: []uint32{1184}}
	free := k.beside(func(*cluster.Config) {}).connect()
	free.does("SET timezone = UTC")
	if !k.sendsText(hashing, func() {
		free.wantPipe("1 2 "+found, declared, bind("", "", "2000-01-01 23:00:00-01"), executeM("", 0), syncM)
	}) {
		t.Error("the proxy hashes a parameter of another type, want a shard")
	}
}
