// Package branch has the transaction of a session over its shards. A Branch is the part on one shard, with its backend.
//
//	Set           takes backends (Claim), prepares them for a statement (Use), and gives them back
//	Transaction   BEGIN, savepoints, cursors, and the commit in one phase or two
//	Map           the map by which the session works, and the fences that confirm it
//	Home          the shard for work that any shard can do
//	Cuts          snapshots that agree
//	Clock         one now() on all shards
//	Schema        the transaction's changes of the schema
//	Temporaries   the backend with the temporary objects
//
// Higher packages hear of events through an Observer. Package transaction has what needs no session, such as the steps of two phases and their recovery.
package branch
