package backend

import (
	"fmt"
	"strings"
	"testing"
)

// TestJudge describes a shard by one word for each node, in the order of the map. A word has the role that the node
// claims (P or R; - where it has never answered), its timeline, and its cluster (a is the shard's). An x behind it
// stands for a node that does not answer now, a ~ for one that has become a pooler, an o for one whose data is older
// than it was. A list that begins with ! has a map that the proxies keep up to date.
func TestJudge(t *testing.T) {
	for _, c := range []struct {
		name  string
		nodes string
		last  lineage // system 1 is the shard's
		want  string  // index of the primary, and the trouble of each node
	}{
		{"nobody was asked yet", "- -", lineage{}, "0: up up"},
		{"as the map says", "P1a R1a R1a", lineage{}, "0: up up up"},
		{"the map is wrong", "R1a P1a", lineage{}, "1: up up, surely"},
		{"the primary is away", "P1ax R1a", lineage{0, 1, 1, false}, "0: down up"},
		{"and another was promoted", "P1ax P2a R2a", lineage{0, 1, 1, false}, "1: down up up, surely"},
		{"one replica does not follow yet", "P1ax P2a R1a", lineage{0, 1, 1, false}, "1: down up astray, surely"},
		{"the old primary is back", "P1a P2a R2a", lineage{1, 1, 2, false}, "1: rival up up, surely"},
		{"at the same moment", "P1a P2a R2a", lineage{0, 1, 1, false}, "1: rival up up, surely"},
		{"the old one is back, and the new one away", "P1a P2ax R2a", lineage{1, 1, 2, false}, "1: rival down up, surely"},
		{"it has become a replica", "R2a P2a", lineage{1, 1, 2, false}, "1: up up, surely"},
		{"all are replicas for a while", "R1a R1a", lineage{0, 1, 1, false}, "0: demoted up"},
		{"a copy of the primary", "P1a P1a", lineage{0, 1, 1, false}, "0: up rival"},
		{"a copy while the primary is away", "P1ax P1a", lineage{0, 1, 1, false}, "0: down rival"},
		{"a copy of a primary that the map does not know yet", "R2a P2a P2a", lineage{2, 1, 2, false}, "2: up rival up, surely"},
		{"a copy of the promoted one in the place of the old", "P2a P2a", lineage{1, 1, 2, true}, "1: rival up"},
		{"and the promoted one is away", "P2a P2ax", lineage{1, 1, 2, true}, "1: rival down"},
		{"a replica of another cluster", "P1a R1b", lineage{0, 1, 1, false}, "0: up foreign"},
		{"a primary of another cluster, on a higher timeline", "P1a P7b", lineage{0, 1, 1, false}, "0: up foreign"},
		{"an empty server in the place of the primary", "P1b R1a", lineage{0, 1, 1, false}, "0: foreign up"},
		{"and a replica takes over", "P1b P2a", lineage{0, 1, 1, false}, "1: foreign up, surely"},
		{"the first look after the primary has died", "-x P2a R2a", lineage{}, "1: down up up"},
		{"the first look, at replicas only", "-x R2a R2a", lineage{}, "0: down up up"},
		{"the first look, by a map that is kept", "! -x P2a R2a", lineage{}, "0: down unproven up"},
		{"where its primary is a replica", "! R2a P2a", lineage{}, "1: up up, surely"},
		{"an old primary, when a replica is further", "P1a R2a", lineage{}, "0: unproven up"},
		{"the writer of an Aurora cluster is away", "P1ax R1a", lineage{0, 1, 1, false}, "0: down up"},
		{"a reader has become the writer, and the old one a reader: all are on one timeline", "R1a P1a R1a", lineage{0, 1, 1, false}, "1: up up up, surely"},
		{"a pooler in the place of the primary", "-~ R1a", lineage{}, "0: pooled up"},
		{"and in front of all nodes", "P1a~ R1a~", lineage{0, 1, 1, false}, "0: pooled pooled"},
		{"the primary was restored", "P1ao R1a", lineage{0, 1, 1, false}, "0: restored up"},
		{"to a point in time", "P2ao", lineage{0, 1, 1, false}, "0: restored"},
		{"before the first look", "! P1ao R1a", lineage{}, "0: restored up"},
		{"and a replica that has all is promoted", "P2ao P2a", lineage{0, 1, 1, false}, "1: rival up, surely"},
		{"and a copy of it was started", "P1ao P1a", lineage{0, 1, 1, false}, "0: restored rival"},
		{"an old primary that is back while the new one is away", "P1ao P2ax", lineage{1, 1, 2, false}, "1: rival down, surely"},
		{"a new node", "P1a -", lineage{0, 1, 1, false}, "0: up up"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var nodes []sight
			list, kept := strings.CutPrefix(c.nodes, "! ")
			for _, word := range strings.Fields(list) {
				var n sight
				word, n.pooled = strings.CutSuffix(word, "~")
				word, n.silent = strings.CutSuffix(word, "x")
				word, n.restored = strings.CutSuffix(word, "o")
				if word != "-" {
					n.Replica, n.Timeline, n.System = word[0] == 'R', uint32(word[1]-'0'), uint64(word[2]-'a'+1)
				}
				nodes = append(nodes, n)
			}
			next, troubles := judge(nodes, c.last, kept)
			got := fmt.Sprintf("%d:", next.at)
			for _, trouble := range troubles {
				got += " " + [...]string{"up", "down", "demoted", "rival", "unproven", "astray", "foreign", "pooled", "restored"}[trouble]
			}
			if surely(nodes, next) {
				got += ", surely"
			}
			if got != c.want {
				t.Errorf("judge(%s) after %+v = %s, want %s", c.nodes, c.last, got, c.want)
			}
		})
	}
}
