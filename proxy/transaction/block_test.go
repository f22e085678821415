package transaction

import (
	"strings"
	"testing"
)

// play runs statements on a Block as a session does. "error" fails the transaction.
func play(b *Block, script string) {
	for sql := range strings.SplitSeq(script, ";") {
		name := sql[strings.LastIndexByte(sql, ' ')+1:]
		switch verb, _, _ := strings.Cut(sql, " "); verb {
		case "BEGIN":
			b.Begin(sql)
		case "SAVEPOINT":
			b.Note(Logged{SQL: sql, Savepoint: name})
		case "RELEASE":
			b.Release(name)
		case "ROLLBACK":
			b.RollbackTo(name)
		case "error":
			b.Failed = true
		case "CHAIN":
			modes := b.Modes(name == "commit")
			b.End()
			b.Begin("BEGIN")
			b.Chain(modes)
		default:
			b.Note(Logged{SQL: sql, Mode: strings.HasPrefix(sql, "SET TRANSACTION")})
		}
	}
}

func TestBlock(t *testing.T) {
	for _, c := range []struct {
		script, prelude string
		status          byte
		lost            bool
	}{
		{"BEGIN", "BEGIN", 'T', false},
		{"BEGIN;error", "BEGIN", 'E', true},
		{"BEGIN;SAVEPOINT a;error", "BEGIN;SAVEPOINT a;", 'E', false},
		{"BEGIN;SAVEPOINT a;SET x;error;ROLLBACK TO a", "BEGIN;SAVEPOINT a;", 'T', false},
		{"BEGIN;SAVEPOINT a;SET x;SAVEPOINT a;SET y;ROLLBACK TO a", "BEGIN;SAVEPOINT a;SET x;SAVEPOINT a;", 'T', false},
		{"BEGIN;SAVEPOINT a;SET x;SAVEPOINT b;SET TRANSACTION READ ONLY;RELEASE a;error", "BEGIN;SET x;", 'E', true},
		{"BEGIN READ ONLY;SET x;SET TRANSACTION DEFERRABLE;CHAIN commit", "BEGIN READ ONLY;SET TRANSACTION DEFERRABLE;", 'T', false},
		{"BEGIN;SAVEPOINT a;SET TRANSACTION READ ONLY;CHAIN rollback", "BEGIN", 'T', false},
		{"BEGIN READ ONLY;error;CHAIN rollback", "BEGIN", 'T', false},
	} {
		var b Block
		play(&b, c.script)
		if prelude := b.Prelude("s1"); prelude != c.prelude || b.Status() != c.status || b.Lost() != c.lost {
			t.Errorf("after %s: prelude %q, status %c, lost %v; want %q, %c, %v", c.script, prelude, b.Status(), b.Lost(), c.prelude, c.status, c.lost)
		}
	}
}
