// Package autoplace lets the coordinator change the placements of tables by itself, where that clearly pays.
//
//	statements of all proxies ──► advice ──► decide ──► journal ──► place.Apply ──► journal
//	                                ▲          ▲
//	     tables that must stay ─────┘          └── the advice before
//
// The central type is Placer. decide and mustStay are pure. The journal is in the catalog, so it outlasts the coordinator.
package autoplace
