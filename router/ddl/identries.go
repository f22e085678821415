package ddl

import (
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// idEntries is the option of ALTER TABLE … SET (shardproxy.id_entries = off): see topology.Table.SparesIDEntries.
const idEntries = "id_entries"

// setIDEntries reads SET and RESET of that option, and reports whether s is such a statement. The shards get a RESET in its place, which changes nothing, but
// checks the client's rights.
func (p *Planner) setIDEntries(s *pg.AlterTableStmt, table *topology.Table) bool {
	c := s.Cmds[0].GetAlterTableCmd()
	options := c.GetDef().GetList().GetItems()
	if len(s.Cmds) != 1 || len(options) != 1 || c.Subtype != pg.AlterTableType_AT_SetRelOptions && c.Subtype != pg.AlterTableType_AT_ResetRelOptions {
		return false
	}
	o := options[0].GetDefElem()
	if o.Defnamespace != OwnSchema || o.Defname != idEntries {
		return false
	}
	on, ok := switchValue(o.Arg)
	switch {
	case !ok:
		p.analysis.Refuse(&sqltext.Error{
			Code: "22023", Message: "invalid value for boolean option \"" + OwnSchema + "." + idEntries + "\"", Hint: "Use on or off.",
		})
	case !table.Placed() || table.Schema == topology.IndexSchema:
		p.refuse(quoteName(table.Name)+" has no global indexes", "")
	case !table.Fenced:
		p.refuse(quoteName(table.Name)+" has no fence", "Run first: shardctl fence install, and shardctl unique build")
	case on && table.Whole != nil && table.Whole.SparesIDEntries():
		p.refuse("partition "+quoteName(table.Name)+" follows table "+quoteName(table.Whole.Name), "Set the option there.")
	case on:
		p.Change.After, p.Change.FillsIDs = p.schema.UnspareIDEntries(table), table
	case slices.ContainsFunc(p.schema.WithPartitions(table), p.schema.RefersToIDs):
		p.refuse("a foreign key refers to the ids of "+quoteName(table.Name)+", and needs their entries", "Drop the foreign key first.")
	default:
		p.Change.After = []string{table.SpareIDEntries()}
	}
	p.Change.Instead = "ALTER TABLE " + table.SQL() + " RESET (" + OwnSchema + "." + idEntries + ")"
	return true
}

// switchValue reads the value of a boolean option. An option without a value is on.
func switchValue(arg *pg.Node) (on, ok bool) {
	word := arg.GetString_().GetSval()
	switch {
	case arg == nil:
		return true, true
	case arg.GetTypeName() != nil:
		word = sqltree.Last(sqltree.Names(arg.GetTypeName().Names))
	case arg.GetInteger() != nil:
		word = strconv.Itoa(int(arg.GetInteger().Ival))
	}
	at := slices.Index([]string{"off", "on", "false", "true", "no", "yes", "0", "1"}, strings.ToLower(word))
	return at%2 == 1, at >= 0
}
