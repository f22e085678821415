// Package script reads the body of a function, procedure or DO block into a tree of statements.
//
//	body in PL/pgSQL ──────Outline────────────► Stmt ──► Query: SQL
//	body in PL/pgSQL ──────Parse──────────────► Stmt ──► Query: SQL and its tree
//	CREATE FUNCTION, DO ───Read───► Routine ──► Stmt ──► Query: also the places of its variables
//
// Parse accepts all of PL/pgSQL: package router learns from the tree what a routine or trigger does. Read uses the same parser, but accepts only
// the routines that package proxy/interpret can run statement by statement.
//
// The parser library has a reader of PL/pgSQL too. Its tree lacks scopes, aliases and the defaults of records, and it fails on composite types.
package script
