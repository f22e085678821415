// Package replicas decides whether a replica may answer a read of a session, and which one.
//
//	ChooseMode, for each statement ──► Acquire, for each shard ──► NoteShown, so that later reads see at least as much
//	                                      └──► FallBack to the primary, after a failure
package replicas
