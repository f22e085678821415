package attempt

import (
	"errors"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/transaction"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Round is what the proxy needs to run a round again after it has lost a server. A round is what a client sends until it gets
// ReadyForQuery: a simple Query, or a pipeline up to its Sync. It runs again if it cannot have had an effect and the client has
// not been sent a byte of its answers:
//
//   - outside of a transaction: if no write was sent to the lost server, or only writes in a transaction that was not committed;
//   - within a transaction: if the round has used no shard that took part in the transaction before;
//   - never after a commit, or after a shard was sent a CALL or DO outside of a transaction block;
//   - never if an administrator has ended just this connection.
//
// The client's messages are still in the buffer that they were read into, so no copy of them is kept.
type Round struct {
	cluster *cluster.Cluster
	out     *output.Output
	client  *clients.Client
	block   *transaction.Block

	roundState
}

// NewRound returns the Round of a session.
func NewRound(client *clients.Client, block *transaction.Block) *Round {
	return &Round{cluster: client.Cluster, out: &client.Out, client: client, block: block, roundState: roundState{replicaAnswer: output.Never}}
}

// roundState describes one run of a round.
type roundState struct {
	round uint64          // 1 + the number of the round that the other fields describe
	taken int64           // Client.In.Taken before the first message of the round
	given output.Position // the position before its first answer
	Open  bool            // a transaction was open when the round began
	Dead  bool            // and that transaction had failed

	barred  bool      // the round has had an effect, or may have had one: it must not run again
	undone  bool      // the answer to COMMIT was lost, and the shard has confirmed that nothing was committed
	ended   time.Time // when a server reported that an administrator ended the connection
	by      *backend.Shard
	Lacked  *backend.Pool // pool whose node was away for longer than the round could wait with the backends that it held
	culprit bool          // a server ended without an error message: the statement may have crashed it
	Code    string        // SQLSTATE of the error that the client gets if the round does not run again; "": there was none
	Times   int           // how often the round has run again

	Outdated bool // the schema must be read before the round runs again: see SchemaOutdated

	replicaAnswer output.Position // before the answer of a replica; output.Never: the primary cannot answer in its place
}

// IsUnderWay reports whether Begin was called for the current round.
func (r *Round) IsUnderWay() bool { return r.round == 1+r.client.Round() }

// Begin comes before the first message of a round.
func (r *Round) Begin() {
	r.roundState = roundState{
		round: 1 + r.client.Round(), taken: r.client.In.Taken(), given: r.out.BeginRound(), Open: r.block.Open, Dead: r.block.Failed,
		replicaAnswer: output.Never,
	}
}

// Bar keeps the round from running again, as it may have had an effect.
func (r *Round) Bar() { r.barred = true }

// IsPossible reports whether the round has had no effect, and its messages and answers are still in their buffers.
func (r *Round) IsPossible() bool {
	return !r.barred && r.out.Holds(r.given) && r.client.In.Holds(r.taken)
}

// WantRerun has the round run again when it ends. The client gets the error with this SQLSTATE only if that is not possible.
func (r *Round) WantRerun(code string) {
	r.Code = code
	r.out.Cork()
}

// NoteLoss records the loss of a backend of a shard. why is the error of the connection.
func (r *Round) NoteLoss(shard *backend.Shard, why error) {
	switch said, hasMessage := errors.AsType[*wire.Error](why); {
	case !hasMessage:
		r.culprit = true
	case said.Code == wire.CodeAdminShutdown:
		r.ended, r.by = time.Now(), shard
	case !strings.HasPrefix(said.Code, "57P"): // the server ended only this statement: it is not shutting down
		r.Bar()
	}
}

// NoteUncommitted records that the answer to COMMIT was lost, and that the shard has committed nothing.
func (r *Round) NoteUncommitted() { r.undone = true }

// SendFailure gives the client e, which stands for err. After the loss of a server the round is to run again, and e counts only if it does not.
func (r *Round) SendFailure(e *wire.Error, err error) {
	if _, lost := errors.AsType[*lane.LostError](err); r.Code == "" && (r.undone || lost) {
		r.Code = e.Code
		r.out.SetAppended(e.Append(r.out.Append()))
	} else {
		r.client.SendError(e)
	}
}

// Restart has the client's messages read again, if the round has had no effect and the caller allows that. undo restores the session.
func (r *Round) Restart(allowed bool, undo func()) bool {
	most := RerunsMax
	if r.culprit {
		most = rerunsMaxCulprit
	}
	if !allowed || !r.IsPossible() || r.Dead || r.Times >= most || r.client.IsKilled() || r.Open && !r.block.Open || r.endedOnPurpose() ||
		!r.rewind(r.taken, r.given) {
		r.client.CountError(r.Code)
		r.Code = ""
		return false
	}
	undo()
	times, lacked := r.Times, r.Lacked
	r.Begin()
	r.Times, r.Lacked = times+1, lacked
	r.cluster.Stats.Rerun.Add(1)
	return true
}

// endedOnPurpose reports whether an administrator has ended just this connection, and not the whole server. To find out, it waits until the server
// answers again or is gone. A cancel ends the wait.
func (r *Round) endedOnPurpose() bool {
	if r.by == nil {
		return false
	}
	defer r.client.EndWait()
	return r.by.Stays(r.ended, r.client.BeginWait())
}

// AllowPrimary says whether the next statement may run again on the primary if a replica fails.
func (r *Round) AllowPrimary(allowed bool) {
	if r.replicaAnswer = output.Never; allowed {
		r.replicaAnswer = r.out.Position()
		r.out.Cork()
	}
}

// MayUsePrimary reports whether AllowPrimary holds, and the client has no part of the replica's answer.
func (r *Round) MayUsePrimary() bool { return r.out.Holds(r.replicaAnswer) }

// RestartStatement is Restart for the statement of a replica, whose first message began at taken.
func (r *Round) RestartStatement(taken int64, undo func()) bool {
	if !r.MayUsePrimary() || !r.client.In.Holds(taken) {
		return false
	}
	undo()
	return r.rewind(taken, r.replicaAnswer)
}

// SchemaOutdated has the round run again, as a shard has other foreign keys around a table than the proxy knows of.
// The error is for a round that cannot run again.
func (r *Round) SchemaOutdated(t *topology.Table) error {
	r.Outdated = true
	r.WantRerun(wire.CodeSerializationFailure)
	return wire.Errorf(wire.CodeSerializationFailure, "the tables that refer to \"%s\" have just been changed", t.Name).WithHint("Run the transaction again.")
}

// MayCommit reports whether a statement is a CALL or DO, whose code may commit before it fails. The plan is no proof against that: another proxy may
// just have replaced the procedure.
func MayCommit(sql string) bool {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if word := sql[lx.Start:lx.Pos]; word != ";" {
			return strings.EqualFold(word, "call") || strings.EqualFold(word, "do")
		}
	}
	return false
}
