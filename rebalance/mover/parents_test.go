package mover

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"shardproxy/topology"
)

const homesSchema = `
	CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL, title text);
	CREATE TABLE tracks (id int PRIMARY KEY, project_id int NOT NULL REFERENCES projects ON DELETE CASCADE ON UPDATE CASCADE, title text);
	CREATE TABLE plays (track_id int NOT NULL REFERENCES tracks ON DELETE CASCADE, day int, n int, PRIMARY KEY (track_id, day));`

// homesTables are the tables of homesSchema: plays are co-located with tracks, and these with projects.
func homesTables() []Table {
	column := func(name string) topology.Column { return topology.Column{Name: name, Type: 23, NotNull: true} }
	relation := func(name string, home *topology.ForeignKey, columns ...string) *topology.Relation {
		r := &topology.Relation{Table: topology.Table{TableName: topology.TableName{Schema: "public", Name: name}, Key: -1}}
		for _, c := range columns {
			r.Columns = append(r.Columns, column(c))
		}
		if home != nil {
			r.ForeignKeys = []topology.ForeignKey{*home}
		}
		return r
	}
	return TablesOf(topology.NewSchema(topology.Description{Relations: map[uint32]*topology.Relation{
		1: relation("projects", nil, "id", "user_id"),
		2: relation("tracks", &topology.ForeignKey{Parent: 1, Columns: []string{"project_id"}, To: []string{"id"}, Colocation: true}, "id", "project_id"),
		3: relation("plays", &topology.ForeignKey{Parent: 2, Columns: []string{"track_id"}, To: []string{"id"}, Colocation: true}, "track_id", "day"),
	}}, topology.DefaultKeyRules()))
}

// TestHomesMove moves hosts and children (parents.go) while both change at random: their values, the hosts of the children, and the shard keys of the hosts.
func TestHomesMove(t *testing.T) {
	for _, test := range []struct{ role, action string }{{plainRole, "CASCADE"}, {plainRole, "RESTRICT"}, {replicaRole, "CASCADE"}} {
		t.Run(test.role+" "+test.action, func(t *testing.T) {
			w := newWorld(t, test.role, strings.Replace(homesSchema, "tracks ON DELETE CASCADE", "tracks ON DELETE "+test.action, 1), homesTables()...)
			playsFirst := map[string]string{"RESTRICT": "DELETE FROM plays USING tracks t WHERE track_id = t.id AND %s;"}[test.action]
			remove := func(table, column, condition string) string {
				return strings.Replace(playsFirst, "%s", "t."+column+condition, 1) + "DELETE FROM " + table + " WHERE id" + condition + ";"
			}
			w.exec(Source, `INSERT INTO projects SELECT i, i % 20, 'p' || i FROM generate_series(1, 100) i;
				INSERT INTO tracks SELECT i, 1 + i % 100, 't' || i FROM generate_series(1, 300) i;
				INSERT INTO plays SELECT i, 1, i FROM generate_series(1, 300) i`)
			w.copy(CopyOptions{})
			w.same()
			s := start(t, w.m, StreamOptions{})
			random := rand.New(rand.NewPCG(7, 11))
			n := func(below int) int { return 1 + random.IntN(below) }
			next := 1000
			for range 40 {
				sql := "BEGIN;"
				for range n(4) {
					next++
					sql += []string{
						fmt.Sprintf("INSERT INTO projects VALUES (%d, %d); INSERT INTO tracks VALUES (%[1]d, %[1]d, 'new'); "+
							"INSERT INTO plays VALUES (%[1]d, 1, 1);", next, n(20)),
						fmt.Sprintf("INSERT INTO tracks SELECT %d, id, 'x' FROM projects WHERE id >= %d ORDER BY id LIMIT 1;", next, n(100)),
						fmt.Sprintf("UPDATE projects SET user_id = %d WHERE id BETWEEN %d AND %[2]d + 5;", n(20), n(100)),
						fmt.Sprintf("UPDATE projects SET user_id = %d WHERE id = %d; UPDATE projects SET user_id = %d WHERE id = %[2]d;", n(20), n(100), n(20)),
						// long enough to be stored out of line
						fmt.Sprintf("UPDATE projects SET title = (SELECT string_agg(md5(i::text || %d), '') FROM generate_series(1, 200) i) WHERE id = %d;",
							next, n(100)),
						fmt.Sprintf("UPDATE tracks SET project_id = (SELECT min(id) FROM projects WHERE id >= %d) WHERE id BETWEEN %d AND %[2]d + 5;",
							n(100), n(300)),
						fmt.Sprintf("UPDATE tracks SET title = title || 'y' WHERE id = %d;", n(300)),
						fmt.Sprintf("UPDATE plays SET n = n + 1 WHERE track_id > %d;", n(300)),
						fmt.Sprintf("UPDATE projects SET id = %d WHERE id = %d;", next, n(100)),
						remove("projects", "project_id", fmt.Sprint(" = ", n(100))),
						remove("tracks", "id", fmt.Sprint(" = ", n(300))),
					}[random.IntN(11)]
				}
				w.exec(Source, sql+"COMMIT")
				if random.IntN(3) > 0 {
					continue
				}
				s.catchUp()
				if diff := w.difference(); diff != "" {
					t.Fatalf("after %s:\n%s", sql, diff)
				}
			}
			// New projects get the ids of deleted ones, some outside of the ranges: the tracks of the old ones must go all the same.
			w.exec(Source, "SELECT id, user_id INTO TEMPORARY gone FROM projects WHERE id <= 40;"+remove("projects", "project_id", " <= 40")+
				"INSERT INTO projects SELECT id, user_id + 7 FROM gone; DROP TABLE gone")
			s.catchUp()
			w.same()
			if lost := w.one(Target, "SELECT count(*) FROM tracks WHERE project_id NOT IN (SELECT id FROM projects)"); lost != "0" {
				t.Errorf("%s tracks are without their project on the target, want none", lost)
			}
			checks, err := w.m.Verify(t.Context(), VerifyOptions{})
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range checks {
				if c.Rows[Source] == 0 || c.Rows[Source] != c.Rows[Target] || len(c.Differences) > 0 {
					t.Errorf("Verify = %+v, want some rows and no difference", c)
				}
			}
			if err := s.stop(); err != nil {
				t.Error(err)
			}
			if err := w.m.Cleanup(t.Context(), Source, CleanupOptions{}); err != nil {
				t.Fatal(err)
			}
			for _, table := range w.spec.Tables {
				if left := w.one(Source, "SELECT count(*) FROM "+table.TableName.SQL()+" WHERE "+w.inside(table)); left != "0" {
					t.Errorf("%s rows of %s are left on the source", left, table.TableName)
				}
			}
			if lost := w.one(Source, "SELECT count(*) FROM tracks WHERE project_id NOT IN (SELECT id FROM projects)"); lost != "0" {
				t.Errorf("%s tracks are without their project on the source", lost)
			}
		})
	}
}
