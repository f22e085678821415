package router

import "shardproxy/router/sqltext"

// Package sqltext reads the text of statements. Callers of the router use these types of it.
type (
	// Error is a statement refused, with what a client needs to act on it.
	Error = sqltext.Error
	// Span is a stretch of bytes in a statement's text.
	Span = sqltext.Span
	// Literal is one literal of a statement.
	Literal = sqltext.Literal
	// Hint is a comment that says where a statement runs.
	Hint = sqltext.Hint
	// Scratch is the memory that one session lends to Template for each statement.
	Scratch = sqltext.Scratch
)
