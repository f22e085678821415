// Package ddl plans the statements that define or maintain objects: it finds the placement of a new or changed table, and the work that the shards need
// besides the client's text. It is pure, like the router.
//
//	router ──statement──► Planner ──► Change ──► proxy/define
//	   ▲                     │
//	   └───── Analysis ──────┘
//
// The router keeps the statements whose plan depends on a query or on the session: see router/definition.go.
package ddl
