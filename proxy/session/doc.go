// Package session runs the sessions of clients. It owns all state of a session, and has all code that changes this state.
//
//	Registry      all sessions of a proxy: start, cancel, kill, timeouts, resting clients
//	clientSession reads the client's messages
//	pipeline      the extended protocol              rounds    ReadyForQuery, or the same messages once more
//	runner        one statement: SET, PREPARE, cursors and the like, or else:
//	  copier, explainer, DDL     COPY; EXPLAIN (SHARDPROXY); what package define needs
//	  several                    a statement on one shard, or by package execute on several
//	    settler                  writes the entries and keys that shards report, and runs deferred statements of triggers
//	    sender, sequences        send each shard its fragment; numbers of sequences
//	core          the client, the transaction, and one lane for each backend
//
// A type uses only those below it. One task of the loop (package wire/loop) owns a session, its lanes and their buffers. A silent client has no
// session: see connection. The session makes each ReadyForQuery itself, from the state of its transaction. The other answers of a shard are passed on as they
// are, unless the proxy itself has asked.
package session
