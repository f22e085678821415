// Package pgoutput reads the messages of PostgreSQL's output plugin for logical replication. Decode turns the bytes of one
// message into a value:
//
//	Begin ─► Relation, Row, Truncate, Message … ─► Commit
package pgoutput
