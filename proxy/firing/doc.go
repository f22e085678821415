// Package firing makes the triggers of a statement on several shards count as on one server.
//
// A trigger FOR EACH STATEMENT fires on each shard, for each piece of an INSERT on a shard, and in each step of a cascade over shards.
// Its deferred statements and notices count as often as one of these runs has them. Log is the central type:
//
//	reports of shards ──Add──► Log ──Take──► deferred statements, in PostgreSQL's order and without repetitions
package firing
