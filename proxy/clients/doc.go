// Package clients has the clients of a proxy: it reads the heads of their messages, and lets other goroutines list, cancel and end them.
//
//	Registry ──► Client ──► Session, which runs the statements
//	    └──────► a silent client, without a goroutine ──► RestingSession
//
// One task of the loop (package wire/loop) owns a Client and its Session.
package clients
