// Package replication speaks PostgreSQL's protocol for logical replication: the commands for slots, and the messages of a stream. A Client
// is the receiving end of one stream. Package pgoutput decodes the data.
//
//	server ── XLogData, keepalive ──► Client.Receive
//	       ◄── status, CopyDone ───── Client.Report
package replication
