// Package session speaks both query protocols with a client, and takes each statement along one path: see path.go.
//
//	clientSession   handles the client's messages
//	pipeline        the extended protocol, with the prepared statements and portals in names
//	runner          the path of a request, and statements without a route, such as PREPARE
//	rounds          ReadyForQuery, or the same messages once more
//	answers         what the client gets of a shard's errors and notices
//
// All other state belongs to the packages that core lists. The session makes each ReadyForQuery itself, from the state of its transaction.
package session
