// Package quota has a session wait for its turn by the limits of its user.
//
//	AwaitRate      once in a transaction
//	AcquireShare   for each backend, by the shard key and by the user
//	BeginScatter   for a statement over several shards
package quota
