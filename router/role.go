package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// The proxy runs a SECURITY DEFINER routine behind SET ROLE. PostgreSQL leaves the parameter role as the caller has it, and lets nothing change it.

// WithinDefiner returns a statement as it must run within such a routine. caller is the value that the parameter role must seem to have, or "" if it has it.
// interpreted says that the proxy runs the statement's routine too, whose statements then come here.
func WithinDefiner(schema *topology.Schema, env *Env, sql, caller string, interpreted bool) (string, *Error) {
	named, hidden := false, false
	r := newReach(schema, env, func(c *lexed) {
		for i, t := range c.tokens {
			named = named || c.top && (t.text == "current_setting" || t.text == "set_config" || i == 0 && slices.Contains(settingVerbs, t.text))
			hidden = hidden || !c.top && c.usesRole(i, caller != "")
		}
	})
	r.statement(sql, false)
	if r.unnamed(false); hidden && !interpreted {
		return "", errUsesRole()
	} else if !named {
		return sql, nil
	}
	return withCaller(sql, caller)
}

var settingVerbs = []string{"set", "reset", "show"}

func errUsesRole() *Error {
	return &Error{
		Code: codeNotSupported, Message: `code that may use the parameter "role" cannot run within a SECURITY DEFINER routine that needs several shards`,
		Hint: "Call current_setting('role') in that routine itself, and pass the value on. Write the names of other settings as constants.",
	}
}

// usesRole reports whether token i of a body may set the role, or, with reads, read that parameter.
func (c *lexed) usesRole(i int, reads bool) bool {
	if i+2 >= len(c.tokens) || !c.tokens[i].isName() {
		return false
	}
	switch word, name := c.tokens[i].text, c.tokens[i+2]; {
	case (word == "set_config" || word == "current_setting" && reads) && c.word(i+1) == "(":
		whole := slices.Contains([]string{",", ")", ":", "::"}, c.word(i+3))
		return !name.kind.Literal() || !strings.Contains(name.text, ".") && (!whole || isRoleParameter(name.text))
	case slices.Contains(settingVerbs, word) && c.begins(i):
		return isRoleParameter(c.tokens[i+1].text) || isRoleParameter(name.text) || name.text == "authorization" || c.word(i+3) == "authorization"
	}
	return false
}

func isRoleParameter(name string) bool {
	return strings.EqualFold(name, "role") || strings.EqualFold(name, "session_authorization")
}

// withCaller puts the caller in the place of current_setting('role') in a statement.
func withCaller(sql, caller string) (_ string, refused *Error) {
	statement, changed := sqltree.One(sql), false
	sets := func(name string) {
		if isRoleParameter(name) {
			refused = &Error{Code: "42501", Message: `cannot set parameter "` + strings.ToLower(name) + `" within security-definer function`}
		}
	}
	if statement == nil || caller != "" && strings.EqualFold(statement.GetVariableShowStmt().GetName(), "role") {
		return "", errUsesRole()
	}
	sets(statement.GetVariableSetStmt().GetName())
	sqltree.Walk(statement, func(n *pg.Node) {
		f := n.GetFuncCall()
		function := sqltree.Last(sqltree.Names(f.GetFuncname()))
		if len(f.GetArgs()) == 0 || function != "set_config" && (function != "current_setting" || caller == "") {
			return
		}
		switch name, known := settingNamed(f.Args[0]); {
		case !known:
			refused = errUsesRole()
		case function == "set_config":
			sets(name)
		case strings.EqualFold(name, "role"):
			value := sqltree.Parse("SELECT (SELECT " + topology.Literal(caller) + "::pg_catalog.text AS current_setting)")
			n.Node, changed = value.GetSelectStmt().TargetList[0].GetResTarget().Val.Node, true
		}
	})
	if refused != nil || !changed {
		return sql, refused
	}
	sql, ok := sqltree.Deparse(statement)
	if !ok || statement.GetSelectStmt() == nil && !isWrite(statement) { // a definition would keep the value
		return "", errUsesRole()
	}
	return sql, nil
}

// settingNamed returns the name of a setting that an expression gives, or a part that shows it to be a custom setting.
func settingNamed(n *pg.Node) (name string, known bool) {
	if cast := n.GetTypeCast(); cast != nil && cast.TypeName.Typmods == nil {
		return settingNamed(cast.Arg)
	}
	if e := n.GetAExpr(); sqltree.Last(sqltree.Names(e.GetName())) == "||" {
		name, _ = settingNamed(e.Lexpr)
		return name, strings.Contains(name, ".")
	}
	return n.GetAConst().GetSval().GetSval(), n.GetAConst() != nil
}
