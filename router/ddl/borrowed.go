package ddl

import (
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Borrowed is a CREATE TABLE that takes columns from temporary objects (Change.Borrowed). Only one backend has these objects.
// It creates ProbeTable with the same columns, and all shards get a text that lists them.
type Borrowed struct {
	Probes []string // each creates ProbeTable
	create string   // has a placeholder for each probe
}

// ProbeTable is a temporary table.
const ProbeTable = "shardproxy_probe"

// Create returns the statement for all shards. columns has the definitions of the columns of each probe.
func (b *Borrowed) Create(columns []string) string {
	var pairs []string
	for i, list := range columns {
		pairs = append(pairs, placeholder(i), list)
	}
	return strings.NewReplacer(pairs...).Replace(b.create)
}

func placeholder(probe int) string { return "LIKE " + ProbeTable + strconv.Itoa(probe) + "_columns" }

// add adds a probe, and returns its placeholder as an element of CREATE TABLE.
func (b *Borrowed) add(probe string) *pg.Node {
	b.Probes = append(b.Probes, probe)
	return sqltree.Parse("CREATE TABLE t (" + placeholder(len(b.Probes)-1) + ")").GetCreateStmt().TableElts[0]
}

// BorrowAs plans the empty table of a CREATE TABLE AS whose query uses temporary objects.
func (p *Planner) BorrowAs(s *pg.CreateTableAsStmt) {
	b, into := new(Borrowed), s.Into
	probe := sqltree.Parse("CREATE TEMP TABLE " + ProbeTable + " AS SELECT WITH NO DATA")
	probe.GetCreateTableAsStmt().Query, probe.GetCreateTableAsStmt().Into.ColNames = s.Query, into.ColNames
	p.borrow(b, &pg.CreateStmt{
		Relation: into.Rel, TableElts: []*pg.Node{b.add(p.deparse(probe))},
		Options: into.Options, Oncommit: into.OnCommit, Tablespacename: into.TableSpaceName, AccessMethod: into.AccessMethod,
	})
}

// borrowLike plans the LIKE clauses of CREATE TABLE that name temporary tables.
func (p *Planner) borrowLike(s *pg.CreateStmt) {
	b := new(Borrowed)
	s = proto.Clone(s).(*pg.CreateStmt)
	for i, n := range s.TableElts {
		like := n.GetTableLikeClause()
		if like == nil {
			continue
		}
		switch table, _ := p.analysis.Table(like.Relation); {
		case !table.IsTemporary():
		case like.Options != 0:
			p.refuse("LIKE with INCLUDING is not supported for temporary table "+quoteName(table.Name),
				"Leave INCLUDING out, and add defaults, constraints and indexes afterwards.")
		default:
			s.TableElts[i] = b.add("CREATE TEMP TABLE " + ProbeTable + " (LIKE " + topology.TemporarySchema + "." + topology.Identifier(table.Name) + ")")
		}
	}
	if b.Probes != nil {
		p.borrow(b, s)
	}
}

func (p *Planner) borrow(b *Borrowed, s *pg.CreateStmt) {
	b.create, p.Change.Borrowed = p.deparse(&pg.Node{Node: &pg.Node_CreateStmt{CreateStmt: s}}), b
}
