// Package interpret runs a function, procedure or DO block in the proxy, statement by statement.
//
//	script.Call ──Run──► each statement and expression, with the values of its variables ──► Session ──► shards
//
// The package follows the control structures and keeps the variables as text. PostgreSQL computes every value, converts every type, resolves doubtful names,
// and matches errors with handlers. See docs/decisions/0064-the-proxy-runs-routines.md.
package interpret
