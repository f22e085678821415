package ddl

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// OwnSchema holds what the proxies have on each shard for themselves.
const OwnSchema = "shardproxy"

// SQLSTATEs of the planner's refusals.
const (
	codeNotSupported   = "0A000"
	codeUndefinedTable = "42P01"
)

// Analysis is the router's reading of the statement: it resolves names, judges expressions, and collects tables and refusals.
type Analysis interface {
	// Table finds a relation. It is nil for relations of the system, which are known, and for those that the schema does not hold.
	Table(*pg.RangeVar) (table *topology.Table, known bool)
	// NewName returns the full name of a relation that the statement creates.
	NewName(*pg.RangeVar) topology.TableName
	// Mention notes that the statement uses a table.
	Mention(*topology.Table)
	// Unknown notes a relation that the statement needs and the schema does not hold. It returns the name of the first such relation.
	Unknown(*pg.RangeVar) string
	// Refuse refuses the statement, unless the session is bound to one shard. The first refusal counts.
	Refuse(*sqltext.Error)
	// Divergence says why an expression may give other values on each shard, "" if it cannot.
	Divergence(*pg.Node) string
	// Default reports whether the default of a new column may differ between shards, and whether it draws from a sequence.
	Default(*pg.Node) (varies, draws bool)
	// PerRow refuses expressions that are computed for each row of a table and need rows of other shards. what names them for the client.
	PerRow(what string, table *pg.RangeVar, expressions ...*pg.Node)
	// Policy is PerRow for the conditions of a policy. It may change them instead, so that they get values from other shards, and reports whether it has.
	Policy(table *pg.RangeVar, conditions ...*pg.Node) bool
}

// Scope says where a statement runs.
type Scope uint8

const (
	Atomic Scope = iota // on all shards, in one transaction
	Bare                // on all shards, outside of a transaction
	Server              // on the one shard to which the session is bound
)

// Result is what the router needs to know of a statement, besides its Change.
type Result struct {
	Scope    Scope
	Schema   bool     // it changes what topology.Schema holds
	Warnings []string // for the client, before the statement's own answer
	Unknown  []string // relations that the schema does not hold, and that a shard may have all the same
}

// Planner plans one statement. Its methods fill Change.
type Planner struct {
	Change *Change

	analysis Analysis
	schema   *topology.Schema
	sql      string // the client's text
	result   Result
	strays   []*pg.Constraint // new foreign keys that may lead to rows of other shards
}

// NewPlanner returns the Planner for a client's statement.
func NewPlanner(analysis Analysis, schema *topology.Schema, sql string) *Planner {
	return &Planner{Change: new(Change), analysis: analysis, schema: schema, sql: sql}
}

// Plan plans a statement that has no query in it.
func (p *Planner) Plan(n *pg.Node) Result {
	p.result = Result{Schema: true}
	switch v := n.GetNode().(type) {
	case *pg.Node_CreateStmt:
		p.createTable(v.CreateStmt)
	case *pg.Node_AlterTableStmt:
		p.alterTable(v.AlterTableStmt)
		p.ownView(v.AlterTableStmt)
	case *pg.Node_RenameStmt:
		p.rename(v.RenameStmt)
	case *pg.Node_AlterObjectSchemaStmt:
		p.moveToSchema(v.AlterObjectSchemaStmt)
	case *pg.Node_IndexStmt:
		p.index(v.IndexStmt)
	case *pg.Node_DropStmt:
		p.drop(v.DropStmt)
	case *pg.Node_VacuumStmt, *pg.Node_ClusterStmt:
		p.result = Result{Scope: Bare}
	case *pg.Node_ReindexStmt: // an invalid unique index gets valid, and then needs entries
		p.result, p.Change.GlobalIndexes = Result{Scope: Bare, Schema: true}, true
		if v.ReindexStmt.Kind == pg.ReindexObjectType_REINDEX_OBJECT_INDEX {
			p.Change.Index = v.ReindexStmt.Relation.GetRelname()
		}
	case *pg.Node_CreateSchemaStmt:
		if len(v.CreateSchemaStmt.SchemaElts) > 0 {
			p.refuse("CREATE SCHEMA with objects in it is not supported", "Create the schema, then each object.")
		}
	case *pg.Node_RuleStmt:
		p.refuse("rules are not supported: they would rewrite statements behind the proxy's back", "Use a trigger or a view.")
	case *pg.Node_CreatePolicyStmt:
		p.policy(n, v.CreatePolicyStmt.Table, v.CreatePolicyStmt.Qual, v.CreatePolicyStmt.WithCheck)
	case *pg.Node_AlterPolicyStmt:
		p.policy(n, v.AlterPolicyStmt.Table, v.AlterPolicyStmt.Qual, v.AlterPolicyStmt.WithCheck)
	default:
		p.otherDefinition(n)
	}
	if c := p.Change; p.schema.Levels.Adopting { // the shard gets the client's text, and no object of the proxy
		*c = Change{GrantsColumns: c.GrantsColumns, ResetsSequences: c.ResetsSequences, Command: c.Command, Roles: c.Roles, Database: c.Database}
	}
	return p.result
}

func (p *Planner) policy(n *pg.Node, table *pg.RangeVar, conditions ...*pg.Node) {
	if p.analysis.Policy(table, conditions...) {
		p.Change.Instead = p.deparse(n)
	}
}

// refuse refuses the statement as not supported.
func (p *Planner) refuse(message, hint string) {
	p.analysis.Refuse(&sqltext.Error{Code: codeNotSupported, Message: message, Hint: hint})
}

// warn adds a warning for the client.
func (p *Planner) warn(text string) { p.result.Warnings = append(p.result.Warnings, text) }

// changed finds and mentions the table that the statement changes. It is nil if the schema does not hold it.
func (p *Planner) changed(v *pg.RangeVar) *topology.Table {
	table, known := p.analysis.Table(v)
	if table != nil {
		p.analysis.Mention(table)
	} else if !known {
		p.result.Unknown = append(p.result.Unknown, v.Relname)
	}
	return table
}

// deparse returns the text of a statement that the planner has changed.
func (p *Planner) deparse(n *pg.Node) string {
	sql, ok := sqltree.Deparse(n)
	if !ok {
		p.refuse("this statement cannot be written for several shards", "Write it as several statements.")
	}
	return sql
}

// quoteName is a name as it stands in PostgreSQL's messages.
func quoteName(name string) string { return `"` + name + `"` }

// definitionKinds are the beginnings of the names of the parser's nodes for DDL.
var definitionKinds = strings.Fields("create_ alter_ drop_ rename_ index_ view_ define_ composite_type_ comment_ grant_ truncate_ refresh_")

// IsDefinition reports whether a statement defines, changes or drops objects.
func IsDefinition(n *pg.Node) bool {
	m := n.ProtoReflect()
	kind := m.WhichOneof(m.Descriptor().Oneofs().Get(0))
	return kind != nil && slices.ContainsFunc(definitionKinds, func(prefix string) bool { return strings.HasPrefix(string(kind.Name()), prefix) })
}
