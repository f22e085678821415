// Package interpret runs a function, procedure or DO block in the proxy, statement by statement.
//
//	                   ┌─► what uses tables, with its variables as typed constants ──► Session.Run ──► the planner, and any shards
//	script.Call ──Run──┤
//	                   └─► all else, in a DO block that declares its variables ──► Session.Compute ──► PL/pgSQL on one shard
//
// The package follows the control structures, and keeps each value as its text and type. PostgreSQL computes, assigns and converts every value, resolves
// doubtful names, and matches errors with handlers. See docs/decisions/0064-the-proxy-runs-routines.md.
package interpret
