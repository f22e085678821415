// Package shardkey turns values into the hashes that place rows: literals, parameters, elements of arrays, keys
// that a comment names. A value is read as the input function of the key's type reads it, so that two values have
// one hash just when PostgreSQL holds them to be equal. What cannot be proven is Unknown, and refused.
//
// It also knows what becomes of a new row without a key (NullRule), and hashes further types for global indexes (IndexType).
package shardkey
