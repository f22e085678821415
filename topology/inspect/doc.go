// Package inspect asks a PostgreSQL server about itself: the schema of a database, and what a transaction has changed in it; whether the
// server is a primary or a replica, and where its WAL ends.
//
// It makes no connections: it runs its SQL by a Query that the caller provides. Package topology has the rules that decide from the answers
// where rows are stored.
package inspect
