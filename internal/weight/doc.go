// Package weight says what kinds of statements cost a server, relative to each other. The live gain and the advice share these figures.
//
// They are round estimates for statements with few rows. A write and a phase of a commit also wait for the disk.
package weight

// The weights of one statement.
const (
	Service = 1 // a prepared statement of the proxy's own: a look-up, an entry of a global index, numbers of a sequence
	Read    = 2 // also any statement of no other kind
	Write   = 4 // INSERT, UPDATE, DELETE and MERGE
	Phase   = 3 // each of PREPARE TRANSACTION and COMMIT PREPARED
)
