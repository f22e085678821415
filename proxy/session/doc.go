// Package session holds the state of one client's session, and the backends that work for it.
//
//	client ◄── Answers ◄── Lane (one backend of one shard) ◄── Backends ◄── Planner
//	                         ▲
//	                       Control: BEGIN, savepoints and COMMIT on all lanes, by package transaction
//
// Core is the central type. The package reads no message of the client by itself: package proxy does, and package dispatch runs the statements that
// need several shards. One goroutine owns a Core, its lanes and their buffers.
package session
