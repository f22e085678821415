package admin

import (
	"cmp"
	"reflect"
	"strings"
	"testing"

	"shardproxy/admin/form"
	"shardproxy/topology"
)

// TestFormsAreReadBack sends the value of a command as shardctl does, and reads its text as the console does.
func TestFormsAreReadBack(t *testing.T) {
	two := 2
	orders := topology.TableName{Schema: "public", Name: "Orders"}
	typed := form.OfNode{Shard: "it's", Node: form.Node{Typed: "[::1]:5432"}}
	read := form.OfNode{Shard: "it's", Node: form.Node{At: topology.Node{Host: "::1", Port: 5432, Database: "app"}}}
	for _, test := range []struct {
		sent form.Command
		text string
		read form.Command // nil: as it was sent
	}{
		{
			&form.AddShard{Shard: "s 1", Nodes: []form.Node{typed.Node, {Typed: "h:1/d"}}}, "ADD SHARD 's 1' '[::1]:5432' 'h:1/d'",
			&form.AddShard{Shard: "s 1", Nodes: []form.Node{read.Node, {At: topology.Node{Host: "h", Port: 1, Database: "d"}}}},
		},
		{&form.RemoveShard{Shard: ""}, "REMOVE SHARD ''", nil},
		{&form.DropStream{Consumer: "cache"}, "DROP STREAM 'cache'", nil},
		{&form.Undrain{Shard: "s1"}, "UNDRAIN SHARD 's1'", nil},
		{&form.Restore{Shard: "s1"}, "RESTORE SHARD 's1'", nil},
		{&form.Drain{Shard: "s1"}, "DRAIN SHARD 's1'", nil},
		{&form.AddNode{OfNode: typed}, "ADD NODE 'it''s' '[::1]:5432'", &form.AddNode{OfNode: read}},
		{&form.AddNode{OfNode: typed, Primary: true}, "ADD NODE 'it''s' '[::1]:5432' PRIMARY", &form.AddNode{OfNode: read, Primary: true}},
		{&form.RemoveNode{OfNode: typed}, "REMOVE NODE 'it''s' '[::1]:5432'", &form.RemoveNode{OfNode: read}},
		{&form.MakePrimary{OfNode: typed}, "MAKE PRIMARY 'it''s' '[::1]:5432'", &form.MakePrimary{OfNode: read}},
		{&form.AddTable{Table: orders, Column: `a"b`}, `ADD TABLE "public"."Orders"."a""b"`, nil},
		{&form.AddReference{Table: orders}, `ADD REFERENCE "public"."Orders"`, nil},
		{&form.RemoveTable{Table: orders}, `REMOVE TABLE "public"."Orders"`, nil},
		{&form.Pause{}, "PAUSE", nil},
		{&form.Resume{Scope: form.Scope{One: true, Shard: "s1"}}, "RESUME SHARD 's1'", nil},
		{&form.Reconnect{Scope: form.Scope{One: true}}, "RECONNECT SHARD ''", nil},
		{&form.KillClient{ID: 1<<32 - 1}, "KILL_CLIENT 4294967295", nil},
		{&form.Set{Key: "log.level", Value: "a = 'b'"}, "SET log.level = 'a = ''b'''", nil},
		{&form.Shutdown{}, "SHUTDOWN", nil},
		{&form.Shutdown{WaitForServers: true}, "SHUTDOWN WAIT_FOR_SERVERS", nil},
		{&form.Shutdown{WaitForClients: true}, "SHUTDOWN WAIT_FOR_CLIENTS", nil},
		{&form.AddKey{Key: "ab+/=="}, "GOSSIP KEY ADD 'ab+/=='", nil},
		{&form.UseKey{Fingerprint: "0f"}, "GOSSIP KEY USE '0f'", nil},
		{&form.RemoveKey{Fingerprint: "0f"}, "GOSSIP KEY REMOVE '0f'", nil},
		{&form.Locate{Key: form.Key{Table: orders, Value: "-7"}}, `LOCATE "public"."Orders" '-7'`, nil},
		{&form.SchemaDiff{}, "SCHEMA DIFF", nil},
		{&form.SchemaDiff{Shards: []string{"s1", "s 2"}}, "SCHEMA DIFF 's1' 's 2'", nil},
		{&form.VerifyShard{Shard: "s1"}, "VERIFY SHARD 's1'", nil},
		{&form.VerifyRange{Range: form.Hash{Typed: "0x10"}}, "VERIFY RANGE '0x10'", &form.VerifyRange{Range: form.Hash{Key: 16}}},
		{&form.VerifyMove{Move: 7}, "VERIFY MOVE 7", nil},
		{&form.ShowMoves{All: true}, "SHOW MOVES ALL", nil},
		{&form.Order{Order: "abort", Move: 7}, "MOVE ABORT 7", &form.Order{Move: 7}},
		{
			&form.Split{Shard: "s1", Into: &two, BySize: true, To: []string{"s2", "s,3"}}, "SPLIT SHARD 's1' INTO '2' BY SIZE TO 's2', 's,3'", nil,
		},
	} {
		text := form.Text(test.sent)
		if text != test.text {
			t.Errorf("Text(%+v) = %s, want %s", test.sent, text, test.text)
			continue
		}
		commands, err := parse(text)
		if err != nil {
			t.Errorf("parse(%s): %v", text, err)
			continue
		}
		name := test.sent.Name()
		a := newArguments(&verb{name: name}, commands[0], len(strings.Fields(name)), "app")
		got := reflect.New(reflect.TypeOf(test.sent).Elem()).Interface().(form.Command)
		got.Arguments(reader{a})
		if want := cmp.Or(test.read, test.sent); a.done() != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s was read as %+v, want %+v: %v", text, got, want, a.err)
		}
	}
}
