// Package admin shows what a proxy does: as tables of the virtual database "shardproxy", which any PostgreSQL
// client can read, and over HTTP as metrics and health.
//
//	catalog ◄──── Operator ──┐
//	                         ├─ Console ── SHOW POOLS …       PostgreSQL's protocol, behind the proxy's login; admin/page shows its tables
//	proxy.Server ── Source ──┤
//	                         └─ Collector ── HTTP /metrics    Prometheus; beside it /healthz and /readyz
//
// The package stores nothing: console and metrics read the same Source at the moment of the request. The verbs of the
// console are a table (verbs.go), which SHOW HELP prints. Where PgBouncer 1.18 has a command of the same name, the
// first columns are PgBouncer's, in its order, and our own come after them. A column of PgBouncer's for which the
// proxy has no value is NULL. Verbs that change the topology use the Operator and take effect at once, so they cannot
// run in a transaction block.
package admin
