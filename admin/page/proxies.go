package page

import (
	"cmp"
	"strings"
)

// proxySection lists the peers. epoch is that of this proxy's map.
func (v *view) proxySection(peers Table, epoch string) section {
	s := section{
		ID: "proxies", Title: "Other proxies", Empty: "This proxy knows no other one by gossip.",
		Note:  "This one has epoch " + epoch + " and version " + strings.TrimPrefix(v.Version, "shardproxy ") + ".",
		Heads: []string{"Proxy", "Address", "State", "Epoch#", "Version", "Last heard"},
	}
	lost := func(r record) bool { return r.text("status") == "suspect" || r.text("status") == "dead" }
	differs := func(r record) bool { return r.text("status") == "alive" && r.text("epoch") != epoch }
	urgency := func(r record) float64 {
		if lost(r) || differs(r) {
			return troubled
		}
		return 0
	}
	return v.fill(s, peers, urgency, func(r record) row {
		return row{[]cell{
			text(r.text("peer")),
			{Text: r.text("address"), Class: "code"},
			text(r.text("status")).alarmed(lost(r)), number(r.text("epoch")).alarmed(differs(r)), text(r.text("version")),
			text(cmp.Or(r.text("last_heard"), "–")),
		}, advice{Title: "Proxy " + r.text("peer"), Commands: []command{shardctl("List all proxies", "peers"), shardctl("Find what is wrong", "doctor")}}}
	})
}
