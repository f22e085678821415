package ddl

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// TimeDefaults are columns with a default such as 'now()', a text. PostgreSQL makes it the time at which the table was made, so it differs between shards.
type TimeDefaults struct {
	Table   topology.TableName
	Columns []string
}

// Align gives a query for the SQL that gives all shards the defaults of the shard which runs the query.
func (d *TimeDefaults) Align() string {
	columns := make([]string, len(d.Columns))
	for i, c := range d.Columns {
		columns[i] = topology.Literal(c)
	}
	return `SELECT pg_catalog.string_agg(pg_catalog.format('ALTER TABLE %s ALTER %I SET DEFAULT %s', d.adrelid::pg_catalog.regclass, ` +
		`a.attname, pg_catalog.pg_get_expr(d.adbin, d.adrelid)), ';')
		FROM pg_catalog.pg_attrdef d JOIN pg_catalog.pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
		WHERE d.adrelid = pg_catalog.to_regclass(` + topology.Literal(d.Table.SQL()) +
		`) AND a.attgenerated = '' AND a.attname IN (` + strings.Join(columns, ", ") + `)`
}

// timeDefault notes a default of a column that stands for the time of the statement.
func (p *Planner) timeDefault(table topology.TableName, column string, expr *pg.Node) {
	if !movesWithTime(expr) {
		return
	}
	if p.Change.Times == nil {
		p.Change.Times = &TimeDefaults{Table: table}
	}
	if !slices.Contains(p.Change.Times.Columns, column) {
		p.Change.Times.Columns = append(p.Change.Times.Columns, column)
	}
}

// timeDefaults is timeDefault for a new column.
func (p *Planner) timeDefaults(table topology.TableName, c *pg.ColumnDef) {
	for _, n := range c.Constraints {
		if k := n.GetConstraint(); k.Contype == pg.ConstrType_CONSTR_DEFAULT {
			p.timeDefault(table, c.Colname, k.RawExpr)
		}
	}
}

// movesWithTime reports whether a text in an expression may stand for the current time.
func movesWithTime(expr *pg.Node) bool {
	return sqltree.Contains(expr, func(n *pg.Node) bool { return sqltext.MovingTime(n.GetAConst().GetSval().GetSval()) })
}

// newDefault checks the values that a new column gets in the rows that are there already.
func (p *Planner) newDefault(table *topology.Table, c *pg.ColumnDef) {
	varies, sequence := false, newColumn(c).Sequence
	for _, n := range c.Constraints {
		if k := n.GetConstraint(); k.Contype == pg.ConstrType_CONSTR_DEFAULT || k.Contype == pg.ConstrType_CONSTR_GENERATED {
			differs, draws := p.analysis.Default(k.RawExpr)
			varies, sequence = varies || differs || movesWithTime(k.RawExpr), sequence || draws
		}
	}
	switch {
	case !varies && !sequence, table.Kind.OnFirstShard():
	case p.Change.Extends != nil:
		p.Change.Extends.varies = append(p.Change.Extends.varies, c.Colname)
	case newColumn(c).Sequence && !table.InParts():
		if p.Change.Renumbers == nil {
			p.Change.Renumbers = &NewNumbers{Table: table}
		}
		p.Change.Renumbers.Columns = append(p.Change.Renumbers.Columns, c.Colname)
	case sequence:
		p.refuse("the new column "+quoteName(c.Colname)+" would hold the same numbers on each shard", "Use a uuid column with gen_random_uuid().")
	}
}
