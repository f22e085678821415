package attempt

// After some errors the proxy runs again what a client has sent, and the client does not notice. It does so only if nothing has taken effect and no byte of an
// answer has been sent:
//
//	what failed                                          what runs again                        how often         where
//	the shard of a unique value is not known;            the statement, once its entry is read  once, or twice    locate/lookup.go
//	nothing was sent
//	a placement was taken back                           the statement, with a new plan         once a table      session/revoke.go
//	a key is held, a shard is joining, or a shard is     the statement, planned by the map      RefusalsMax by    locate/retry.go
//	ahead of our map; nothing was sent                   that follows                           one map
//	a fence refused the only statement of a              the same                               the same          Statement.MayRepeat
//	transaction
//	a copy of a row that moves has a unique value,       the statement                          copiesMax         constraints/copies.go
//	and was removed; savepoints as for ON CONFLICT
//	a write by a unique value has met the copy of its    the statement, after a new look-up     RefusalsMax       constraints/copies.go
//	row, which has just got another shard key
//	a new row of ON CONFLICT has met such a copy         the same, or where the row is          copiesMax         constraints/conflictcopies.go
//	a new row of ON CONFLICT was on a wrong shard        the same, at last row by row           RefusalsMax       constraints/upsert.go
//	the same, by an id that no global index has          the same, from a savepoint             once              execute/upsert.go
//	the parent of a new row is locked or missing         the statement; savepoints as above     once              constraints/keysfirst.go
//	in a transaction, the parent of a new row is not on  the statement, from a savepoint, or    once              session/recall.go
//	the shard that the proxy remembers                   all messages of the round
//	rows may have changed their shard meanwhile          the statement, if it has changed       followsMax        locate/followrows.go
//	                                                     nothing or can be undone
//	a replica                                            its messages, for the primary          once              Round.RestartStatement
//	a write has changed a global index unexpectedly, as  all messages of the round; their       once              constraints/violations.go
//	by a function                                        writes now report their changes
//	rows change their shard, and the schema that says    all messages of the round, once the    RerunsMax         Round.SchemaOutdated
//	which others go with them is outdated                schema has been read
//	the connection to a server was lost, or a prepared   all messages of the round              RerunsMax, or     Round.Restart
//	statement has another result by now                                                         rerunsMaxCulprit
const (
	RefusalsMax      = 4    // a statement that one map has refused so often will not succeed by it
	RerunsMax        = 5    // in one round: several servers can be lost one after the other
	rerunsMaxCulprit = 1    // a statement that crashes servers runs no more than twice
	followsMax       = 1000 // each repetition means that another transaction has committed, as in PostgreSQL's own wait for a row
)
