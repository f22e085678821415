package proxy

import (
	"fmt"
	"strings"
	"testing"
)

// TestRivals breaks connections at each step of two clients that insert the same unique value on different shards. At most one wins, as the clients
// were told, and each entry has its row.
func TestRivals(t *testing.T) {
	f := newFamily(t)
	answers := map[*familyCase][2]string{}
	id := func(at *familyCase) int { return familyPosts + at.post }
	f.eachStep("two inserts", func(at *familyCase) {
		insert := func(shard int) string { return fmt.Sprintf("INSERT INTO posts VALUES (%d, %d)", f.user(shard), id(at)) }
		first, second := f.meet(at, insert(at.post), insert(at.post+1))
		answers[at] = [2]string{first, second}
	})
	f.atRest()
	f.recoverAll()
	rows := map[string]bool{}
	for shard := range kitShards {
		for _, row := range f.ask(shard, "SELECT id || ' ' || user_id FROM posts") {
			rows[row] = true
		}
	}
	refused := 0
	for at, told := range answers {
		var there [2]bool
		for i := range there {
			there[i] = rows[fmt.Sprint(id(at), f.user(at.post+i))]
		}
		for i, answer := range told {
			switch taken := strings.Contains(answer, "E:23505"); {
			case taken && !there[i] && there[1-i]:
				refused++
			case taken, fate(answer) == "wrong", fate(answer) == "done" && !there[i], fate(answer) == "undone" && there[i], there[0] && there[1]:
				t.Errorf("%s: the clients were told %q, and their rows are there: %v", at.name, told, there)
			}
		}
	}
	if refused == 0 {
		t.Errorf("no client got 23505 in %d cases", len(answers))
	}
	found, err := f.srv.Uniques().Check(t.Context())
	if err != nil || len(found) != 1 || found[0].Err != nil || found[0].Differs() {
		t.Errorf("Check() = %+v, %v, want one index whose entries agree with the rows", found, err)
	}
}
