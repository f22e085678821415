// Package gossip carries news between the proxies of a cluster: that the map has changed, which nodes answer, and which clients wait for
// each other. A proxy can serve clients without it.
//
//	Group ──► memberlist (UDP and TCP) ──► the Groups of the other proxies
//	  └─ Handler: what this proxy does with the news
//
// The central type is Group. docs/internals/gossip.md describes the protocol.
package gossip
