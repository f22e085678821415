// Package parameters has the values of a session's run-time parameters, and what follows from them for the reading of
// statements. It asks no shard: see package settings.
//
//	the server's defaults ◄── the startup message ◄── SET ◄── SET LOCAL      each overrides those on its left
package parameters
