// Package dispatch runs one statement over several shards, on the lanes of a session.
//
//	Writer, Copier, Explainer   writes in several steps; COPY; EXPLAIN (SHARDPROXY)
//	Finisher                    reads with an order or a last step over the rows of all shards
//	Several                     one text on one shard or several. It is made of two layers:
//	  settler                     writes the entries and keys of which the shards have told
//	  sender                      sends each shard its part, and takes the answers
//	Sequences                   numbers of sequences
//
// A part uses only the parts below it. Parts holds them all, for one session.
package dispatch
