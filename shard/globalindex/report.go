package globalindex

import (
	"bytes"
	"encoding/hex"
	"errors"
	"slices"
	"strconv"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// reportedSQL fetches a shard's report: the text for ReadReport, and whether more follows.
const reportedSQL = "SELECT told, more FROM shardproxy_index.told()"

// Report returns the query that fetches a shard's report. ParseReport reads its row. With Foreign the text comes in hexadecimal digits.
// With checksKeys the query also does the work of CheckKeys(false).
func (c Caller) Report(checksKeys bool) string {
	check := ""
	if checksKeys {
		check = ", shardproxy_index.check_keys(false)"
	}
	return "SELECT " + c.text("told") + ", more, " + xidSQL + ", CASE WHEN " + xidSQL + " IS NOT NULL THEN shardproxy_index.server_history() END" + check +
		" FROM shardproxy_index.told()"
}

// Reporting is the value of the setting by which a shard reports the changes of a statement.
type Reporting string

const (
	Sealed    Reporting = "1"
	Hints     Reporting = "0"    // the report begins at its part 0: see HintsSQL
	KeysFirst Reporting = "keys" // the same, and a new row gets its keys at once. The hints name those whose parents are not on the shard
)

// SQL returns the statement that turns the report on.
func (r Reporting) SQL() string { return "SET LOCAL shardproxy.telling = '" + string(r) + "'" }

// HintsSQL is Caller.Report for a report that has begun at its part 0. It gives only that part, and runs no PL/pgSQL unless foreign keys wait.
// The part has no seals, and a client can make it up: see EntryChange.Hinted.
const HintsSQL = `SELECT pg_catalog.current_setting('shardproxy.told_0', true), ` + beyondHints + `, ` + xidSQL + `,
	CASE WHEN ` + xidSQL + ` IS NOT NULL THEN ` + fence.HistorySQL + ` END, pg_catalog.set_config('shardproxy.told_0', '', true),
	CASE WHEN NOT ` + beyondHints + ` THEN pg_catalog.set_config('shardproxy.telling', '', true) END,
	CASE WHEN pg_catalog.current_setting('shardproxy.waiting', true) OPERATOR(pg_catalog.<>) '' THEN shardproxy_index.check_keys(false) END`

// KeysFirstSQL is HintsSQL for KeysFirst. It also ends the short lock_timeout that the statement has had since it took a key.
const KeysFirstSQL = HintsSQL + `, CASE WHEN pg_catalog.current_setting('shardproxy.lock_timeout', true) OPERATOR(pg_catalog.<>) '' THEN pg_catalog.concat(
	pg_catalog.set_config('lock_timeout', pg_catalog.current_setting('shardproxy.lock_timeout'), true), pg_catalog.set_config('shardproxy.lock_timeout', '', true)) END`

const (
	beyondHints = "pg_catalog.current_setting('shardproxy.telling') OPERATOR(pg_catalog.<>) ALL ('{0,keys}'::pg_catalog.text[])"
	xidSQL      = "pg_catalog.pg_current_xact_id_if_assigned()"
)

// Report is the answer to Caller.Report.
type Report struct {
	Changes []EntryChange
	More    bool // another part follows

	XID, History string // of the transaction; "" if it has no id
}

// ParseReport reads the row of Caller.Report.
func ParseReport(row []string, foreign bool) (Report, error) {
	if len(row) < 4 {
		return Report{}, errReport
	}
	changes, err := ReadReport(nil, []byte(row[0]), foreign)
	return Report{Changes: changes, More: row[1] == "t", XID: row[2], History: row[3]}, err
}

// EntryChange is an entry that must be added or removed.
type EntryChange struct {
	Entries string // name of their table
	Place   int64
	Gone    bool
	From    topology.ShardID // the shard that has reported it
	Entry   []byte           // its text: the place, the shard key of the row, and the values
	Held    bool             // the transaction holds the entry's lock on the shard From: see Sweep
	Hinted  bool             // it has no seal. So it may add an entry early, or have one swept, but nothing else
}

// Hash returns the key hash whose owner stores the entry.
func (c *EntryChange) Hash() topology.KeyHash { return topology.HashInt(c.Place) }

// Text returns Entry in the encoding of the database. foreign is as for ReadReport.
func (c *EntryChange) Text(foreign bool) string {
	if !foreign {
		return string(c.Entry)
	}
	text, _ := hex.AppendDecode(nil, c.Entry) // ReadReport has encoded it
	return string(text)
}

// Key is the shard key of the entry's row, and whether that is NULL.
func (c *EntryChange) Key() (key string, null bool) {
	key, null, _ = CutEntry(string(c.Entry))
	return key, null
}

// These begin the name under which a shard reports the entry of a new row before it is written: see Meet.
const (
	CopyMet = "shardproxy:copy:" // the new row conflicts with an unowned row
	NoneMet = "shardproxy:none:" // the new row has no conflict, unless another transaction is just writing the value
)

// errReport is the error for a malformed report.
var errReport = errors.New("a shard tells changes of unique values in a form that is not known")

// ReadReport appends the changes in the text of a report to list. The changes share memory with that text.
// If foreign is true, the text and the resulting entries are in hexadecimal digits.
func ReadReport(list []EntryChange, report []byte, foreign bool) ([]EntryChange, error) {
	if foreign {
		n, err := hex.Decode(report, report)
		if err != nil {
			return nil, err
		}
		report = report[:n]
	}
	list = slices.Grow(list, bytes.Count(report, []byte(")("))+1)
	var of EntryChange
	var placed bool // its entries begin with their place
	for len(report) > 0 {
		if report[0] != '(' { // +"name of a table"
			end := quotedUntil(report, '(')
			if end < 3 {
				return nil, errReport
			}
			of.Gone, of.Entries = report[0] == '-', strings.ReplaceAll(string(report[2:end-1]), `""`, `"`)
			of.Entries, of.Held = strings.CutPrefix(of.Entries, "shardproxy:held:")
			event, _ := CutKeyEvent(of.Entries) // entries of CopyMet and NoneMet also begin with their place
			placed = event == "" && !strings.HasPrefix(of.Entries, topology.DeferredPrefix)
			report = report[end:]
		}
		end := quotedUntil(report, ')') + 1
		if end == 0 {
			return nil, errReport
		}
		place, _, ok := bytes.Cut(report[1:end], []byte{','})
		if placed {
			var err error
			if of.Place, err = strconv.ParseInt(string(place), 10, 64); err != nil || !ok {
				return nil, errReport
			}
		}
		if of.Entry = report[:end:end]; foreign {
			of.Entry = hex.AppendEncode(nil, of.Entry)
		}
		list, report = append(list, of), report[end:]
	}
	return list, nil
}

// quotedUntil gives the index of the first c that is not within double quotes, or -1.
func quotedUntil(text []byte, c byte) int {
	quoted := false
	for i, b := range text {
		if b == '"' {
			quoted = !quoted
		} else if b == c && !quoted {
			return i
		}
	}
	return -1
}

// CutEntry gives the shard key in an entry, whether it is NULL, and the text behind it: the values and a parenthesis.
func CutEntry(entry string) (key string, null bool, values string) {
	_, text, _ := strings.Cut(entry, ",") // behind the place
	return cutValue(text)
}

// EntryValues gives the values in an entry of so many columns. It returns false if one is NULL; that value is then "null", as in PostgreSQL's messages.
func EntryValues(entry string, columns int) (values []string, ok bool) {
	_, _, text := CutEntry(strings.TrimSuffix(entry, ")"))
	ok = true
	for range columns {
		value, null, rest := cutValue(text)
		if null {
			value, ok = "null", false
		}
		values, text = append(values, value), rest
	}
	return values, ok
}

// cutValue gives the first value in the text of a row, whether it is NULL, and the text behind it.
func cutValue(text string) (value string, null bool, rest string) {
	if text == "" || text[0] != '"' {
		value, rest, _ = strings.Cut(text, ",")
		return value, value == "", rest
	}
	var unquoted []byte
	for i := 1; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\' || c == '"' && i+1 < len(text) && text[i+1] == '"':
			i++
			unquoted = append(unquoted, text[i])
		case c == '"':
			return string(unquoted), false, strings.TrimPrefix(text[i+1:], ",")
		default:
			unquoted = append(unquoted, c)
		}
	}
	return string(unquoted), false, ""
}
