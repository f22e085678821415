// Package script reads the body of a function, procedure or DO block into statements that the proxy can run one by one.
//
//	CREATE FUNCTION, DO ──Read──► Routine ──► Stmt ──► Query: SQL with the places of its variables
//
// It has its own reader for the control structures of PL/pgSQL, because the tree of the parser library lacks the scopes of variables. Package proxy/interpret
// runs the statements.
package script
