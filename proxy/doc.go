// Package proxy serves clients: it accepts them, logs them in, and speaks both query protocols with them.
//
//	Server ─► Session ─► pipeline (the extended protocol)
//	             │          │
//	             └──────────┴─► runner (one statement) ─► packages across and session
//	                            rounds (ReadyForQuery, or the same messages once more)
//
// One task of the loop (package wire/loop) owns a Session. A client that is silent has no Session: see connection.
// The session itself makes each ReadyForQuery, from the state of its transaction. The other answers of a shard are passed
// on as they are, unless the proxy itself has asked.
package proxy
