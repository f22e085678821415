// Package apps runs applications from the package registries as they are: their own migrations, and then their own test suite or a
// short scenario. Each runs on an empty plain PostgreSQL and on a new cluster that knows nothing of its tables, and must print the same.
//
//	TestX ─► harness.Environment (installs X, once) ─► compare ─► plain PostgreSQL
//	                                                           └► proxy ─► shards
//
// A test is skipped only where the language of its application is not installed. The set-up of the applications that bench/gain runs is exported.
package apps
