package execute

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shardproxy/router"
	"shardproxy/topology"
)

var update = flag.Bool("update", false, "rewrite testdata with what the executor does")

// TestOperators reads the files of testdata. A block has a statement, a script for the shards, a line "----", and the calls of the executor.
// Lines of the script begin with "=". Each holds for the texts that contain TEXT, and the first one that holds is taken:
//
//	= columns | TEXT | id int8, name text   the columns of the text. Without such a line it has none
//	= s2      | TEXT | 1,ann; 2,NULL        the rows that a shard gives; "all" stands for each shard
//	= s2      | TEXT | tag DELETE 2         its command tag. Without such a line the tag counts the rows that the shard was given, or gives
//	= s2      | TEXT | error 23505          the shard fails
//	= state   | in a transaction            also: cascades, taken, no limits, one shard at once, within COPY
func TestOperators(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("Glob(testdata/*.txt) = %v, %v, want some files", files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			blocks := strings.Split(strings.TrimSpace(string(text)), "\n\n")
			for i, block := range blocks {
				input, want, _ := strings.Cut(block, "\n----\n")
				got := runBlock(t, input)
				if blocks[i] = input + "\n----\n" + got; got != want && !*update {
					t.Errorf("%s\n---- got:\n%s\n---- want:\n%s", input, got, want)
				}
			}
			if *update {
				if err := os.WriteFile(file, []byte(strings.Join(blocks, "\n\n")+"\n"), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestUnknownOperatorIsAnError(t *testing.T) {
	if _, err := Run(t.Context(), nil, &Statement{}, &Sink{}); err == nil {
		t.Error("Run without a plan = nil, want an error")
	}
}

// runBlock runs the statement of a block in the simple protocol, and returns the calls.
func runBlock(t *testing.T, input string) string {
	t.Helper()
	planner, err := router.New(router.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	s := &script{t: t, router: planner, snap: testSnapshot(t)}
	var sql []string
	for line := range strings.SplitSeq(input, "\n") {
		if rule, ok := strings.CutPrefix(line, "="); ok {
			fields := strings.Split(rule, "|")
			for i := range fields {
				fields[i] = strings.TrimSpace(fields[i])
			}
			s.rules = append(s.rules, fields)
		} else if !strings.HasPrefix(line, "#") {
			sql = append(sql, line)
		}
	}
	shards := &scripted{script: s}
	st, err := shards.plan(strings.Join(sql, " "), nil)
	tag, out := "", &Sink{Describes: true}
	if s.is("within COPY") {
		out = &Sink{Copy: &Copy{Tail: ") TO STDOUT"}}
	}
	if err == nil {
		tag, err = Run(t.Context(), shards, st, out)
	}
	if err != nil {
		tag = "error: " + err.Error()
	}
	return strings.Join(append(s.trace, strings.TrimSpace("=> "+tag)), "\n")
}

// testSnapshot has three shards. Key 1 is on s3, keys 2 and 3 are on s1.
func testSnapshot(t *testing.T) *topology.Snapshot {
	t.Helper()
	schema := &topology.Schema{
		Version: 1, Mode: topology.ModeFull, Rules: topology.DefaultKeyRules(), Tables: map[topology.TableName]*topology.Table{},
		Functions: map[string]topology.Function{
			"count":  {Volatility: topology.Immutable, Aggregate: true, Builtin: true},
			"unnest": {Volatility: topology.Immutable, SetOf: true, Builtin: true}, "random": {Volatility: topology.Volatile, Builtin: true},
		},
	}
	add := func(name string, key int, primary string, columns ...topology.Column) {
		table := &topology.Table{
			TableName: topology.TableName{Schema: "public", Name: name}, Kind: topology.Reference, Key: key, Columns: columns, Primary: []string{primary},
		}
		if key >= 0 {
			table.Kind, table.KeyType = topology.Sharded, topology.KeyInt
		}
		schema.Tables[table.TableName] = table
	}
	number := func(name string) topology.Column {
		return topology.Column{Name: name, Type: oids["int8"], NotNull: true}
	}
	text := func(name string) topology.Column { return topology.Column{Name: name, Type: oids["text"]} }
	serial := number("id")
	serial.Default, serial.Sequence, serial.Draws = topology.Volatile, true, "public.notes_id_seq"
	add("users", 0, "id", number("id"), text("name"))
	add("posts", 0, "id", number("user_id"), number("id"), number("reader"))
	add("notes", 0, "id", number("user_id"), serial)
	notes := schema.Tables[topology.TableName{Schema: "public", Name: "notes"}]
	notes.Uniques = []topology.Unique{{Name: "notes_pkey", Columns: []string{"id"}}}
	notes.Watches = []string{notes.Drawn()[0].Watch()}
	add("tags", -1, "id", number("id"), text("name"))
	shards := []topology.Shard{{Name: "s1"}, {Name: "s2"}, {Name: "s3"}}
	snap, err := topology.NewSnapshot(1, shards, topology.EqualRanges(len(shards)), schema)
	if err != nil {
		t.Fatal(err)
	}
	return snap
}
