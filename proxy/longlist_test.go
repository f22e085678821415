package proxy

import (
	"fmt"
	"strings"
	"testing"
)

// TestLongLists: statements that share a plan give PostgreSQL's answers, with global indexes, tries and drawn numbers.
func TestLongLists(t *testing.T) {
	k := newKit(t)
	c, plain := k.connect(), k.directTo(k.pg.CreateDatabase(t))
	for _, sql := range []string{
		"CREATE TABLE boards (id serial PRIMARY KEY, user_id int NOT NULL, n int)", "CREATE TABLE pins (user_id int NOT NULL, board int REFERENCES boards)",
	} {
		c.does(sql)
		plain.does(sql)
	}
	next := 1
	for round, owner := range []string{"1", "%[1]d", "1"} {
		list := func(format string, more int) string {
			items := make([]string, 35+round+more)
			for i := range items {
				items[len(items)-1-i] = fmt.Sprintf(format, next+i-more)
			}
			return strings.Join(items, ",")
		}
		statements := []string{
			"INSERT INTO boards (user_id, n) VALUES " + list("("+owner+", %[1]d)", 0) + " RETURNING *", "INSERT INTO pins VALUES " + list("(1, %d)", 0),
		}
		for _, ids := range []string{list("%d", 0), list("%d", 3), list("'%d'", 1) + ", NULL"} { // the last ids are of other shards
			statements = append(statements,
				"SELECT * FROM boards WHERE id IN ("+ids+") AND n > 2 ORDER BY id", "SELECT count(*), avg(n) FROM boards WHERE user_id IN ("+ids+")",
				"UPDATE boards SET n = n + 1 WHERE id IN ("+ids+") AND n > 3", "SELECT sum(board) FROM pins WHERE board IN ("+ids+")",
				"SELECT count(*) FROM boards WHERE n IN ("+ids+", 'x')")
		}
		for _, sql := range statements {
			c.want(sql, plain.query(sql))
		}
		next += 35 + round
	}
	k.atRest()
}
