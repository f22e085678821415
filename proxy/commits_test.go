package proxy

import (
	"fmt"
	"testing"
)

// TestCommittedPartNeverRunsAgain: a routine commits, and then fails in a way after which other statements run again. The plan does not foresee that.
func TestCommittedPartNeverRunsAgain(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE fees (user_id bigint PRIMARY KEY, charged int, code int UNIQUE); INSERT INTO fees VALUES (1, 0, 0)")
	const charge, recode = "UPDATE fees SET charged = charged + 1 WHERE user_id = 1", "UPDATE fees SET code = code + 1 WHERE user_id = 1"
	const hinted = "/* shardproxy: key=1 */ DO $$ BEGIN " + charge + "; COMMIT; %s; END $$"

	c.want(fmt.Sprintf(hinted, recode), "E:0A000 Z:I")
	c.want("SELECT charged FROM fees", "T D:0 C:SELECT 1 Z:I")

	built := fmt.Sprintf(hinted, "EXECUTE '' || '"+recode+"'")
	c.want(built, "E:55000 Z:I")
	c.wantPipe("1 2 E:55000 Z:I", join(run(built))...)
	c.want("SELECT charged, code FROM fees", "T D:2,0 C:SELECT 1 Z:I")

	c.does("SET shardproxy.key = 1")
	c.want("DO $$ BEGIN "+charge+"; COMMIT; "+recode+"; END $$", "C:DO Z:I")
	c.does("RESET shardproxy.key")
	c.want("SELECT charged FROM fees WHERE code = 1", "T D:3 C:SELECT 1 Z:I")
}
