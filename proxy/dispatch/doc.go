// Package dispatch runs a statement whose shards are known.
//
//	RunPlanOn   on one shard, as it is written
//	Run         by the operators of package execute, for which this package implements execute.Shards
package dispatch
