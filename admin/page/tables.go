package page

import (
	"cmp"
	"fmt"

	"shardproxy/operate/gain"
	"shardproxy/topology"
)

func placementCommands() []command {
	return []command{shardctl("Find placements that raise the gain", "advise"), shardctl("List all tables", "table", "stats")}
}

// gainTiles returns the tile of the gain, and one of the tables with an alarm if there are any.
func gainTiles(g record, tables Table) []tile {
	list := []tile{{Value: cmp.Or(g.text("gain"), "–"), advice: advice{
		ID: "tile-gain", Title: "gain of " + grouped(g.text("shards")) + " shards",
		Commands: append(placementCommands(), shardctl("See the statements and the busiest shard", "gain")),
	}}}
	alarms := 0
	for _, t := range tables.records() {
		if t.text("alarm") != "" {
			alarms++
		}
	}
	if alarms > 0 {
		list = append(list, tile{
			Value: fmt.Sprint(alarms), Alarm: true, advice: advice{ID: "tile-tables", Title: "tables need another placement", Commands: placementCommands()},
		})
	}
	return list
}

func (v *view) tableSection(t Table) section {
	s := section{
		ID: "tables", Title: "Tables", Note: "Writes are the statements of all proxies in the last five minutes.", Empty: "There is no table yet.",
		Heads: []string{"Table", "Placement", "Size#", "Writes#"},
	}
	return v.fill(s, t, nil, func(r record) row {
		name := topology.TableName{Schema: r.text("schema"), Name: r.text("name")}
		placement, size := text(r.text("kind")), number("")
		if key := r.text("key_column"); key != "" {
			placement.Text += " by " + key
		}
		if parent := r.text("parent"); parent != "" {
			placement.Text += ", with " + parent
		}
		if alarm := r.text("alarm"); alarm != "" {
			placement = cell{Text: placement.Text, Under: alarm + ". " + r.text("hint"), Class: "words"}.alarmed(true)
		}
		if r.text("bytes") != "" {
			size.Text = gain.Size(int64(r.number("bytes")))
		}
		return row{
			[]cell{{Text: name.String(), Class: "code"}, placement, size, number(r.text("writes"))},
			advice{Title: "Table " + name.String(), Commands: []command{
				placementCommands()[0], shardctl("Shard it by a column", "table", "place", name.SQL(), "--key", "COLUMN"),
			}},
		}
	})
}
