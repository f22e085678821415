package router

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// listStatement writes a statement with a list in the place of ….
// Each K of an item becomes a key of some shape, each V any value, each # a number, and each ? a parameter.
func listStatement(random *rand.Rand, frame, item string, items, variety int) string {
	keys := []string{"#", "-#", "'#'", "#::bigint", "NULL", "?", "CAST(? AS int8)", "- /* , */ - #", "# + #"}
	values := []string{"'a,#'", "NULL", "lower('(#')", "$$#)$$", "?", "? || ?", "ARRAY[#, #]::text", "DEFAULT"}
	params := 0
	var expand func(string) string
	expand = func(text string) (out string) {
		for _, c := range text {
			switch c {
			case '…':
				out += expand(item + strings.Repeat([]string{",", " ,\n"}[random.IntN(2)]+item, items-1))
			case 'K':
				out += expand(keys[random.IntN(min(variety, len(keys)))])
			case 'V':
				out += expand(values[random.IntN(min(variety, len(values)))])
			case '#':
				out += strconv.Itoa(random.IntN(2000))
			case '?':
				params++
				out += "$" + strconv.Itoa(params)
			default:
				out += string(c)
			}
		}
		return out
	}
	return expand(frame)
}

// TestPlansHoldForShapes: a text gets from the cache what an analysis of its own gives, whatever its literals and the length of its list.
func TestPlansHoldForShapes(t *testing.T) {
	snap, env, random := testSnapshot(t), &Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}, rand.New(rand.NewPCG(39, 1))
	same := cmp.Options{
		cmp.Exporter(func(reflect.Type) bool { return true }), cmpopts.EquateEmpty(), cmp.Comparer(func(a, b *topology.Table) bool { return a == b }),
		cmpopts.IgnoreFields(Template{}, "Shape", "sample", "cached", "across.gather", "across.repartition", "across.steps"),
	}
	for _, c := range []struct {
		frame, item string
		once        bool // lists of one shape need one analysis
	}{
		{"insert into loose values …", "(K, V)", true},
		{"insert into loose (x, user_id) values … on conflict (user_id) do update set x = V returning #", "(V,K)", true},
		{"insert into loose values …", "(?, ?)", true},
		{"insert into tasks (user_id, title) values … returning id", "(K, V)", true},
		{"insert into tasks (user_id, id) values …", "(K, default)", true},
		{"insert into members (x) values …", "(V)", true},
		{"insert into tasks (id, user_id) values …", "(V, #)", true},
		{"insert into countries (code) values …", "(V)", true},
		{"select * from users where name = '#' and (id = # or id in (…) or id = #)", "K", true},
		{"select name in (…) from users u where id = #", "V", true},
		{"select * from users where id not in (…)", "K", true},
		{"select * from users where (name, id) in (…) for update", "(V, K)", true},
		{"delete from users where id = any (array[…]) and name = '#' returning #", "K", true},
		{"update users set name = ? where id in (…)", "?", true},
		{"select count(*), avg(id) from users where id in (…) and name > '#' group by country", "K", true},
		{"select name from users where id in (…) order by id limit 5", "K", true},
		{"select id + # from users where id in (…) order by 1", "K", false},
		{"select sum((id in (…))::int) from users where id > #", "K", false},
		{"select * from users where id in (…) and $2::float8 > 0", "?", false},
		{"select * from users join (values …) v (id, x) using (id)", "(K, V)", false},
		{"insert into loose (x) values …", "(V)", false},
		{"insert into tasks values …", "(nextval('tasks_id_seq'), K)", false},
	} {
		r, err := New(DefaultConfig())
		if err != nil {
			t.Fatal(err)
		}
		analyses := 0
		r.analyse = func(snap *topology.Snapshot, env *Env, sql string, literals []Literal) (*Template, bool, error) {
			analyses++
			return analyse(snap, env, sql, literals)
		}
		for round := range 14 {
			items := sqltext.ListMin + random.IntN(20)
			if round < 2 {
				items = 1
			}
			var sc Scratch
			sql, before := listStatement(random, c.frame, c.item, items, max(round-4, 1)), analyses
			got, err := r.Template(snap, env, sql, &sc)
			if err != nil || c.once && (round == 1 || round == 3) && analyses > before {
				t.Errorf("%s: error %v, analysed %d times; want the plan of the text before it", sql, err, analyses-before)
			}
			want, _, _ := r.plan(snap, env, sql, &sc)
			if diff := cmp.Diff(want, got, same) + cmp.Diff(gatherTexts(r, snap, env, want, sql), gatherTexts(r, snap, env, got, sql)); diff != "" {
				t.Errorf("%s (-analysed +cached):\n%.1500s", sql, diff)
				break
			}
		}
	}
}

// gatherTexts returns the texts of all forms of a statement's Gather, in one spelling.
func gatherTexts(r *Router, snap *topology.Snapshot, env *Env, t *Template, sql string) (texts []string) {
	if t.across.gather == nil {
		return nil
	}
	for f, _ := gatherOf(r, snap, env, t, sql); f != nil; f = f.raw {
		if texts = append(texts, f.SQL, f.Scans[0].pull, f.Scans[0].owned); f.merge != nil {
			texts = append(texts, f.merge.From.pull, f.merge.From.owned)
		}
	}
	return mapped(texts, func(sql string) string {
		if n := sqltree.One(sql); n != nil {
			sql, _ = sqltree.Deparse(n)
		}
		return sql
	})
}

// TestPlanOfOneText: a plan that depends on literals is kept for these literals only.
func TestPlanOfOneText(t *testing.T) {
	snap, env := testSnapshot(t), &Env{ID: 1, StdStrings: true}
	r, err := New(DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"a.a", "a.b", "a.a", "a.b"} {
		got, err := r.Template(snap, env, fmt.Sprintf("SELECT set_config('%s', $1, true)", name), new(Scratch))
		if err != nil || got.State.SetConfig[0].Name != name {
			t.Errorf("set_config of %s: %+v, %v", name, got.State, err)
		}
	}
	if hits, misses := r.CacheStats(); hits != 2 || misses != 2 {
		t.Errorf("the cache has %d hits and %d misses, want 2 and 2", hits, misses)
	}
}
