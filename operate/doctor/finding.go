package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Status is how bad a finding is.
type Status uint8

const (
	OK      Status = iota
	Warning        // it works, but something is not as it should be
	Error          // answers are wrong or missing, or may become so
)

func (s Status) String() string { return [...]string{"ok", "warning", "error"}[s] }

// The checks, in the order of the findings.
const (
	checkCatalog   = "catalog"
	checkPeers     = "peers"
	checkPrimaries = "primaries"
	checkReplicas  = "replicas"
	checkSettings  = "settings"
	checkSchema    = "schema"
	checkFences    = "fences"
	checkLevel     = "feature level"
	checkTables    = "tables"
	checkGain      = "gain"
	checkCommits   = "commits"
	checkMoves     = "moves"
	checkStreams   = "streams"
	checkReference = "reference tables"
	checkPlacement = "placement"
	checkEntries   = "global indexes"
)

var checks = []string{
	checkCatalog, checkPeers, checkPrimaries, checkReplicas, checkSettings, checkSchema, checkFences, checkLevel, checkTables, checkGain,
	checkCommits, checkMoves, checkStreams, checkReference, checkPlacement, checkEntries,
}

// Finding is a result of a check.
type Finding struct {
	Check   string
	Subject string // a shard, a node or a table; "" for the whole cluster
	Status  Status
	Detail  string
	Hint    string // the next step, "" if there is none
}

// Limits of the output. Many findings of one kind usually have one cause.
const (
	findingsMax = 100 // findings per check
	subjectsMax = 5   // subjects per finding
)

// notes collects findings.
type notes []Finding

func (n *notes) add(check string, status Status, subject, detail, hint string) {
	*n = append(*n, Finding{check, subject, status, oneLine(detail), hint})
}

func (n *notes) ok(check, format string, args ...any) {
	n.add(check, OK, "", fmt.Sprintf(format, args...), "")
}

// oneLine replaces line breaks, which errors of servers may have, by spaces.
func oneLine(s string) string { return strings.Join(strings.Fields(s), " ") }

// findings returns the findings in the order of the checks, the worst first. Equal findings about several subjects become one.
// A check with a warning or an error omits its good findings.
func (n notes) findings() []Finding {
	var list []Finding
	for _, check := range checks {
		of := n.of(check)
		if slices.ContainsFunc(of, func(f Finding) bool { return f.Status != OK }) {
			of = slices.DeleteFunc(of, func(f Finding) bool { return f.Status == OK })
		}
		slices.SortStableFunc(of, func(a, b Finding) int { return -cmp.Compare(a.Status, b.Status) })
		if more := len(of) - findingsMax; more > 0 {
			worst := of[findingsMax].Status
			of = append(of[:findingsMax], Finding{check, "", worst, fmt.Sprintf("and %d findings more", more), ""})
		}
		list = append(list, of...)
	}
	return list
}

// of returns the findings of a check. Equal findings become one that has all their subjects.
func (n notes) of(check string) (list []Finding) {
	type said struct {
		status       Status
		detail, hint string
	}
	at := make(map[said]int)
	var subjects [][]string
	seen := make(map[Finding]bool)
	for _, f := range n {
		if f.Check != check {
			continue
		}
		key := said{f.Status, f.Detail, f.Hint}
		i, ok := at[key]
		if !ok {
			i = len(list)
			at[key] = i
			list, subjects = append(list, f), append(subjects, nil)
		}
		if f.Subject != "" && !seen[f] {
			seen[f] = true
			subjects[i] = append(subjects[i], f.Subject)
		}
	}
	for i := range list {
		list[i].Subject = enumerate(subjects[i])
	}
	return list
}

// enumerate lists names, at most subjectsMax of them.
func enumerate(names []string) string {
	if more := len(names) - subjectsMax; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:subjectsMax], ", "), more)
	}
	return strings.Join(names, ", ")
}

// agree returns a count with a verb that fits it, for one thing or for many.
func agree(n int, thing, one, many string) string {
	if n == 1 {
		return "1 " + thing + " " + one
	}
	return plural(n, thing) + " " + many
}

// plural returns a count with its noun.
func plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	if strings.HasSuffix(thing, "y") {
		return fmt.Sprintf("%d %sies", n, strings.TrimSuffix(thing, "y"))
	}
	return fmt.Sprintf("%d %ss", n, thing)
}
