// Package dispatch sends a statement to its shards, on the lanes of a session.
//
//	Copier, Explainer   COPY; EXPLAIN (SHARDPROXY)
//	Several             a statement on one shard, or by package execute on several. It is made of two layers:
//	  settler             writes the entries and keys that the shards have reported, and runs deferred statements of triggers
//	  sender              sends each shard its fragment, and takes the answers
//	Sequences           numbers of sequences
//
// Each uses only those below it. Parts holds them all, for one session.
package dispatch
