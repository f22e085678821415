package ddl

import pg "github.com/pganalyze/pg_query_go/v6"

// otherDefinition reads the statements about objects that belong to a whole server, which may hold several shards.
func (p *Planner) otherDefinition(n *pg.Node) {
	switch v := n.GetNode().(type) {
	case *pg.Node_AlterRoleSetStmt:
		p.Change.Database = v.AlterRoleSetStmt.Database
		p.result, p.Change.Command = Result{Scope: Bare}, "ALTER ROLE … SET" // two shards of one server would wait for each other within a transaction
	case *pg.Node_AlterDatabaseSetStmt:
		p.Change.Database = v.AlterDatabaseSetStmt.Dbname
		p.result, p.Change.Command = Result{Scope: Bare}, "ALTER DATABASE … SET"
	case *pg.Node_CreateRoleStmt, *pg.Node_AlterRoleStmt, *pg.Node_DropRoleStmt, *pg.Node_GrantRoleStmt:
		p.result.Schema, p.Change.Roles = false, true
	case *pg.Node_CreatedbStmt, *pg.Node_AlterDatabaseStmt, *pg.Node_AlterDatabaseRefreshCollStmt, *pg.Node_DropdbStmt,
		*pg.Node_CreateTableSpaceStmt, *pg.Node_DropTableSpaceStmt, *pg.Node_AlterTableSpaceOptionsStmt,
		*pg.Node_AlterSystemStmt, *pg.Node_CheckPointStmt,
		*pg.Node_CreateSubscriptionStmt, *pg.Node_AlterSubscriptionStmt, *pg.Node_DropSubscriptionStmt:
		p.serverWide()
	case *pg.Node_GrantStmt:
		p.shared(v.GrantStmt.Objtype, v.GrantStmt.Objects...)
		for _, privilege := range v.GrantStmt.Privileges {
			p.Change.GrantsColumns = p.Change.GrantsColumns || len(privilege.GetAccessPriv().GetCols()) > 0
		}
	case *pg.Node_CommentStmt:
		p.shared(v.CommentStmt.Objtype, v.CommentStmt.Object)
		p.commentOnKey(v.CommentStmt)
	case *pg.Node_SecLabelStmt:
		p.shared(v.SecLabelStmt.Objtype, v.SecLabelStmt.Object)
	case *pg.Node_AlterOwnerStmt:
		p.shared(v.AlterOwnerStmt.ObjectType, v.AlterOwnerStmt.Object)
	}
}

// shared reads a statement about objects that may belong to a whole server.
func (p *Planner) shared(kind pg.ObjectType, objects ...*pg.Node) {
	switch kind {
	case pg.ObjectType_OBJECT_ROLE:
		p.result.Schema, p.Change.Roles = false, true
	case pg.ObjectType_OBJECT_DATABASE:
		if len(objects) != 1 {
			p.serverWide()
			return
		}
		p.result.Schema, p.Change.Database = false, objects[0].GetString_().GetSval()
	case pg.ObjectType_OBJECT_TABLESPACE, pg.ObjectType_OBJECT_SUBSCRIPTION, pg.ObjectType_OBJECT_PARAMETER_ACL, pg.ObjectType_OBJECT_LARGEOBJECT:
		p.serverWide()
	}
}

func (p *Planner) serverWide() {
	p.result = Result{Scope: Server}
	p.refuse("this statement acts on a whole server, of which several shards may be", "Run it on each node's server.")
}
