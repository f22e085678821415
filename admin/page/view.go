package page

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/admin/form"
)

// rowsMax is how many rows a section shows. With more shards than that, the filter finds the others.
const rowsMax = 12

// view is all that page.html shows.
type view struct {
	User, Filter, Version, Cluster, Time string
	Tiles                                []tile
	Charts                               []chart
	Ring                                 ring
	Shards                               section // stands beside the ring
	Sections                             []section

	shards map[string]int // place of each shard in the map
}

// command is a line for a shell, and what it does.
type command struct{ What, Line string }

func shardctl(what string, arguments ...string) command {
	return command{what, form.Shardctl(arguments...)}
}

// advice is the list of commands that opens when the user selects a tile or a row.
type advice struct {
	ID, Title string
	Commands  []command
}

type tile struct {
	Value string
	Alarm bool
	advice
}

type section struct {
	ID, Title, Note string
	Button          string   // label of the button that starts the doctor; "": no button
	Source          string   // the command of the console that has all rows
	Heads           []string // column titles; a trailing # marks a numeric column
	Rows            []row
	Total           int    // rows that the filter lets pass
	Empty           string // text shown if there are no rows
	Failed          bool   // Empty is an error
}

type row struct {
	Cells []cell
	advice
}

type cell struct {
	Text, Under string // Under is a second, smaller line
	Class       string
	Bar         string // in percent; "": none
}

// Columns returns the heads as cells.
func (s section) Columns() []cell {
	list := make([]cell, len(s.Heads))
	for i, head := range s.Heads {
		if title, numbers := strings.CutSuffix(head, "#"); numbers {
			list[i] = cell{Text: title, Class: "number"}
		} else {
			list[i] = cell{Text: title}
		}
	}
	return list
}

func newView(ask func(command string) Table, history []Series, examination Examination, user, filter string) *view {
	shards, nodes, hotKeys, epoch := ask("SHOW SHARDS"), ask("SHOW NODES"), ask("SHOW HOT KEYS"), ask("SHOW EPOCH").first()
	v := &view{
		User: user, Filter: strings.TrimSpace(filter), Version: ask("SHOW VERSION").first().text("version"), Cluster: epoch.text("cluster"),
		Time: time.Now().UTC().Format("15:04:05 UTC"), shards: make(map[string]int, len(shards.Rows)),
	}
	for i, r := range shards.records() {
		v.shards[r.text("shard")] = i
	}
	tables := ask("SHOW TABLE STATS")
	v.Tiles = append(gainTiles(ask("SHOW GAIN").first(), tables), tiles(ask("SHOW STATS").first(), ask("SHOW LISTS").by("list"), nodes)...)
	v.Charts = charts(history)
	v.Ring = v.newRing(ask("SHOW RANGES"), hotKeys, epoch.text("epoch"))
	v.Shards = v.shardSection(shards, ask("SHOW HOT SHARDS").by("shard"))
	v.Sections = []section{
		v.doctorSection(examination),
		v.tableSection(tables), v.moveSection(ask("SHOW MOVES")), v.keySection(hotKeys), v.rangeSection(ask("SHOW HOT RANGES")),
		v.scatterSection(ask("SHOW SCATTERS")), v.slowSection(ask("SHOW SLOW")), v.nodeSection(nodes), v.poolSection(ask("SHOW POOLS")),
		v.proxySection(ask("SHOW PEERS"), epoch.text("epoch")),
	}
	return v
}

// matches reports whether the filter lets a shard pass. A shard's whole name stands for that shard only.
func (v *view) matches(shard string) bool {
	if _, whole := v.shards[v.Filter]; whole {
		return shard == v.Filter
	}
	return strings.Contains(shard, v.Filter)
}

// fill gives a section the first rows of a table: those of the filter's shards, and the most urgent first. urgency may be nil.
func (v *view) fill(s section, t Table, urgency func(record) float64, show func(record) row) section {
	type ranked struct {
		record
		urgency float64
	}
	list := make([]ranked, 0, rowsMax+1)
	for _, r := range t.records() {
		shard, source := r.text("shard"), r.text("source")
		if shard+source != "" && !v.matches(shard+source) && !v.matches(r.text("target")) {
			continue
		}
		list = append(list, ranked{record: r})
		if urgency != nil {
			list[len(list)-1].urgency = urgency(r)
		}
		if s.Total++; s.Total > rowsMax { // a short table keeps its order, so that rows do not jump
			slices.SortStableFunc(list, func(a, b ranked) int { return cmp.Compare(b.urgency, a.urgency) })
			list = list[:rowsMax]
		}
	}
	s.Source = t.command
	for i, r := range list {
		s.Rows = append(s.Rows, show(r.record))
		s.Rows[i].ID = s.ID + "-" + strconv.Itoa(i)
	}
	if t.err != nil {
		s.Empty, s.Failed = t.err.Error(), true
	} else if len(t.Rows) > 0 {
		s.Empty = "None for this filter."
	}
	return s
}

// colours is the number of classes c0, c1 … in page.css.
const colours = 10

func (v *view) colour(shard string) string { return "c" + strconv.Itoa(v.shards[shard]%colours) }

func (v *view) shard(name string) cell { return cell{Text: name, Class: "shard " + v.colour(name)} }

func text(s string) cell { return cell{Text: s} }

func number(s string) cell { return cell{Text: grouped(s), Class: "number"} }

func bar(percent string) cell {
	percent = cmp.Or(percent, "0")
	return cell{Text: percent + "%", Class: "bar", Bar: percent}
}

// alarmed returns the cell with the CSS class "alarm" if the argument is true.
func (c cell) alarmed(is bool) cell {
	if is {
		c.Class += " alarm"
	}
	return c
}

// grouped puts commas between the thousands of a number, and a dash in place of NULL.
func grouped(s string) string {
	whole, _, _ := strings.Cut(s, ".")
	for i := len(whole) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return cmp.Or(s, "–")
}
