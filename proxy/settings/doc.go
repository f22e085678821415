// Package settings keeps the settings of a session equal on all its backends, and keeps them from other sessions.
//
//	SET, RESET, set_config ──► a shard runs it ──► the value is read back ──► parameters.Parameters ──► each further backend
//	a trigger or function  ──► its residue is read after the statement ─────────┘
package settings
