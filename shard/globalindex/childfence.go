package globalindex

import (
	_ "embed" // for childFenceSQL
	"slices"
	"strings"

	"shardproxy/topology"
)

//go:embed childfence.sql
var childFenceSQL string

// MovingSetting is 'on' in the sessions of a shard that may have copies of rows. Only then do the triggers of FenceChildren fire.
const MovingSetting = "shardproxy.moving"

// FenceChildren gives the SQL that keeps statements from writing child rows of an unowned parent row (topology.Colocation):
// one statement for each such table that concerns selects. It does nothing on a shard where Install of an earlier version has run last.
func FenceChildren(schema *topology.Schema, concerns func(topology.TableName) bool) (list []string) {
	for name, t := range schema.Tables {
		if t.Colocation == nil || name.Schema == topology.IndexSchema || !concerns(name) {
			continue
		}
		var triggers string
		for _, on := range [][2]string{{"INSERT", "NEW"}, {"UPDATE", "NEW"}, {"DELETE", "OLD"}} {
			triggers += "CREATE OR REPLACE TRIGGER " + topology.ChildFencePrefix + strings.ToLower(on[0]) +
				" AFTER " + on[0] + " ON " + t.SQL() + " REFERENCING " + on[1] + " TABLE AS written FOR EACH STATEMENT" +
				" WHEN (pg_catalog.current_setting('" + MovingSetting +
				"', true) OPERATOR(pg_catalog.=) 'on') EXECUTE FUNCTION shardproxy_index.refuse_copies();\n"
		}
		table := topology.Literal(t.SQL()) + "::pg_catalog.regclass"
		list = append(list, "DO "+topology.Literal(`BEGIN
			IF pg_catalog.has_function_privilege(pg_catalog.to_regprocedure('shardproxy_index.refuse_copies()'), 'EXECUTE')`+
			` AND pg_catalog.has_table_privilege(`+table+`, 'TRIGGER')
			AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = `+table+` AND tgname = '`+topology.ChildFencePrefix+`insert') THEN
				`+triggers+`END IF;
		END`))
	}
	slices.Sort(list)
	return list
}
