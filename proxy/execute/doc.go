// Package execute runs the plan of a statement that needs several shards.
//
//	router.Op ──► Run ──► fragments ──► Shards ──► Sink
//	               ▲                      │
//	               └── rows of subplans ◄─┘
//
// Run has the only switch over operators. An operator decides which text each shard gets, with which rows, and in which order. Connections, the
// transaction and the wire protocol are behind the interface Shards, which package dispatch implements. So the tests of this package need no
// PostgreSQL: testdata has statements, the answers of scripted shards, and the calls that follow.
package execute
