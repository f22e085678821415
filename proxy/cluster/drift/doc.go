// Package drift owns what is known of shards whose schema differs from the one that statements are planned with.
//
//	schedule ──a shard is due──► Checker ──checksum, and where it differs the whole schema──► Finding ──second look──► Findings
//
// It changes no schema.
package drift
