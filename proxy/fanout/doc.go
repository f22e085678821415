// Package fanout sends fragments of a statement to their shards, and makes one answer or one error of what the shards say.
//
//	RunOn         one shard
//	Scatter       all at once; the rows of one shard after those of another
//	ErrorsFirst   the same, with the rows in the order of an INSERT
//	OnAll         the same write on each shard, which must give the same tag
//	BeginMerge    sorted rows, merged as they arrive
package fanout
