// Package router says where a statement runs: which shards can give exactly the answer that one PostgreSQL
// with all rows would give, or why none can. It is pure: no I/O, no clock, no goroutine.
//
//	text ──normalise──► key ──► plan cache ──hit──► Template ──Route(literals, parameters)──► shards
//	                              │ miss                ▲         └Split──► a part of INSERT for each
//	                            guard ──► grammar ──► analyse
//	                                                    │ read: which constants limit each table's shard key
//	                                                    └─place: the tables proven to be on one shard, or on each
//
// A Template is what is known of a statement before the values of its literals and parameters are. The plan cache
// keeps it for all sessions. The rule is "exact or refused": what cannot be proven is Kind Reject with a reason.
//
// A statement that needs several shards gets a tree of operators: see Op.
//
// Where to look:
//
//	router, template           the way in, with the plan cache, and what comes out; the keys of one execution → shards
//	array, pieces              keys in an array; an INSERT in pieces
//	analyse                    the parts of an analysis, and which may call which
//	query, from, cte, scope    what names and columns mean; facts: what conditions say of shard keys
//	expression, functions      what is nested in a query, and what functions do
//	routine, plpgsql, body     what functions, procedures and DO blocks of users do; wordsearch: code that has no tree
//	insert, dml, draw…         writes, and the numbers that they take from sequences
//	place, anchor, owned       the proof; a text that leaves out rows which count on another shard
//	try…                       how one shard runs a statement first, and checks that it has all rows
//	plan…                      the operators, their texts, and how EXPLAIN prints them
//	gather…, final…, merge     Gather and Merge; partialaggregate, broadcast
//	steps, repartition…, replicate, relocate, seek   the operators of writes
//	definition, createas       DDL, as far as it needs the analysis; package ddl plans the rest
//	copy, utility, explain     everything else
//	tree                       helpers for the grammar's trees, which know nothing of statements
//
// Below it, and knowing nothing of plans: sqltext reads texts, sqltree trees, script the bodies of routines; shardkey hashes values,
// copydata cuts the data of COPY.
package router
