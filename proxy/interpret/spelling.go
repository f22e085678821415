package interpret

import (
	"fmt"
	"slices"
	"strings"

	"shardproxy/topology"
)

// styles are the parameters that decide how a text is read.
var styles = []string{"datestyle", "intervalstyle", "lc_monetary"}

// parameters lists the settings that call.setting can read.
var parameters = append(strings.Fields(`extra_float_digits array_nulls client_encoding standard_conforming_strings
	plpgsql.variable_conflict plpgsql.check_asserts plpgsql.extra_errors plpgsql.extra_warnings`), styles...)

// spelling holds the state on which the text form of values depends. It is replaced when the schema or a setting may have changed.
type spelling struct {
	settings map[string]string
	objects  map[objectName]object
}

// objectName is a value of regclass or a like type, or an array of such values.
type objectName struct{ text, of string }

// object is what an objectName means on one shard.
type object struct {
	shard topology.ShardID
	oid   string
}

// spelling returns the current one.
func (c *call) spelling() (*spelling, error) {
	if s := c.known().spelling; s != nil {
		return s, nil
	}
	rows, err := c.ask("SELECT pg_catalog.current_setting('" + strings.Join(parameters, "', true), pg_catalog.current_setting('") + "', true)")
	if err != nil {
		return nil, err
	}
	s := &spelling{map[string]string{}, map[objectName]object{}}
	for i, name := range parameters {
		s.settings[name] = rows[0][i]
	}
	if s.settings["array_nulls"] == "off" {
		return nil, refusal("array_nulls = off", "RESET array_nulls.")
	}
	c.known().spelling = s
	return s, nil
}

// setting returns the value of one of parameters in lower case. Those of PL/pgSQL may be "" for their default.
func (c *call) setting(name string) (string, error) {
	s, err := c.spelling()
	if err != nil {
		return "", err
	}
	return strings.ToLower(s.settings[name]), nil
}

// checkStrings refuses code whose strings a shard may read in another way than package script.
func (c *call) checkStrings(code string) error {
	if !strings.Contains(code, `\`) {
		return nil
	}
	standard, err := c.setting("standard_conforming_strings")
	if standard == "off" {
		return refusal("a backslash without standard_conforming_strings", "SET standard_conforming_strings = on.")
	}
	return err
}

// ambiguousEncodings may have a backslash as the second byte of a character.
var ambiguousEncodings = strings.Fields("SJIS SHIFT_JIS_2004 BIG5 GBK GB18030 UHC JOHAB")

// valuesOf returns the values of rows that a shard has just written.
func (c *call) valuesOf(columns []column, texts [][]string) ([][]value, error) {
	s, err := c.spelling()
	if err != nil {
		return nil, err
	}
	var names []objectName
	rows, ambiguous := make([][]value, len(texts)), slices.Contains(ambiguousEncodings, s.settings["client_encoding"])
	for i, row := range texts {
		for j, text := range row {
			if ambiguous && strings.ContainsFunc(text, func(r rune) bool { return r > 127 }) {
				return nil, refusal("a text beyond ASCII in this client encoding", "SET client_encoding = 'UTF8'.")
			}
			rows[i] = append(rows[i], value{text, columns[j].of, s})
			names = s.appendUnknown(names, rows[i][j])
		}
	}
	for _, column := range columns {
		if column.of.needs&needsStyles != 0 && err == nil {
			err = c.CheckText(column.of.oid, s.settings["datestyle"], s.settings["extra_float_digits"])
		}
	}
	if err != nil {
		return nil, err
	}
	return rows, c.findObjects(s, names)
}

// oidType returns the type that has the OIDs of a type with needsNames, or "".
func oidType(t *dataType) string {
	switch t = t.base(); {
	case t.inner == nil && t.fields == nil:
		return "pg_catalog.oid"
	case t.kind == arrayKind && t.inner.inner == nil && t.inner.fields == nil:
		return "pg_catalog.oid[]"
	}
	return ""
}

// appendUnknown appends the names in a value whose objects are not known yet.
func (s *spelling) appendUnknown(names []objectName, v value) []objectName {
	if v.of.needs&needsNames == 0 || v.text == Null {
		return names
	}
	for _, field := range v.fields() {
		names = s.appendUnknown(names, field)
	}
	name := objectName{v.text, v.of.base().name}
	if _, known := s.objects[name]; known || oidType(v.of) == "" {
		return names
	}
	s.objects[name] = object{}
	return append(names, name)
}

func (c *call) findObjects(s *spelling, names []objectName) error {
	const columnsMax = 1000 // PostgreSQL allows 1,664
	for batch := range slices.Chunk(names, columnsMax) {
		list, shard := make([]string, len(batch)), c.AnyShard()
		for i, name := range batch {
			list[i] = cast(cast(literal(name.text), name.of), "pg_catalog.oid"+name.of[len(strings.TrimSuffix(name.of, "[]")):])
		}
		rows, err := c.Ask(shard, "SELECT "+strings.Join(list, ", "))
		if err != nil {
			return c.own(err)
		}
		for i, name := range batch {
			s.objects[name] = object{shard, rows[0][i]}
		}
	}
	return nil
}

// sameMeaningUnder reports whether the texts of s mean the same under other settings. ISO dates do, and intervals in all styles but one.
func (s *spelling) sameMeaningUnder(other *spelling) bool {
	same := func(name string) bool { return s.settings[name] == other.settings[name] }
	return same("lc_monetary") && (same("datestyle") || strings.HasPrefix(s.settings["datestyle"], "ISO")) &&
		(same("intervalstyle") || s.settings["intervalstyle"] != "sql_standard")
}

// current returns a value with the text that means it now, after changes of settings and of the schema.
func (c *call) current(v value) (value, error) {
	if v.of.needs&^needsProof == 0 {
		return v, nil
	}
	now, err := c.spelling()
	if err != nil || v.spelled == now {
		return v, err
	}
	of, err := c.redefined(v.of)
	switch {
	case err != nil:
	case v.text == Null:
		v.of = of
	case of != v.of:
		err = refusal("a value that is older than a change of its type", "Select the value again after the change.")
	case of.fields != nil:
		return c.row(of, v.fields())
	case of.needs&needsNames != 0:
		v.text, err = c.renamed(v, now)
	case of.needs&needsStyles != 0 && !v.spelled.sameMeaningUnder(now):
		v.text, err = c.restyled(v, now)
	}
	v.spelled = now
	return v, err
}

// renamed returns the present name of the object that a value means.
func (c *call) renamed(v value, now *spelling) (string, error) {
	of := v.of.base().name
	o, known := v.spelled.objects[objectName{v.text, of}]
	if !known {
		return "", refusal("an array of rows with names of objects, after a change of the schema or a setting,", "Keep the names as text.")
	}
	rows, err := c.Ask(o.shard, "SELECT "+cast(literal(o.oid), of))
	if err != nil {
		return "", c.own(err)
	}
	now.objects[objectName{rows[0][0], of}] = o
	return rows[0][0], nil
}

// restyled has a shard read a value under the settings by which it was written, and write it under the present ones.
func (c *call) restyled(v value, now *spelling) (string, error) {
	set := func(s *spelling) (sql string) {
		for _, name := range styles {
			sql += fmt.Sprintf("SET LOCAL %s = %s; ", name, literal(s.settings[name]))
		}
		return sql
	}
	if err := c.CheckText(v.of.oid, now.settings["datestyle"], now.settings["extra_float_digits"]); err != nil {
		return "", err
	}
	texts, err := c.exchange("BEGIN " + set(v.spelled) + "DECLARE v " + v.of.name + " := " + v.sql() + "; BEGIN " + set(now) + export("v") + " END; END")
	if err != nil {
		return "", c.own(err)
	}
	return texts[0], nil
}
