package lane

import (
	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/wire"
)

// Owner is the part of a session that has taken the backend.
type Owner interface {
	// Sending comes before messages leave, and Answered after an answer has been read.
	Sending()
	Answered()
	// Fill returns the text that the backend gets for sql, and what it has inserted.
	Fill(sql string) (string, []router.Insertion)
	// ReadAsPrepared returns SQL for before and after the Parse of a shared statement, or twice "".
	ReadAsPrepared(*backend.Statement) (before, after string)
	// TakeRow takes the row of ExecuteIdentity or ExecuteReport.
	TakeRow(want Reply, row []string)
	// Lose takes the lane out of the session after its connection has failed, and returns the statement's error.
	Lose(error) error
}

// Client is the part of a session that decides what the client gets of messages other than rows.
type Client interface {
	// BeginAnswer comes before the answer to the client's Execute.
	BeginAnswer()
	// Confirm follows ParseComplete and BindComplete.
	Confirm(Reply)
	// TakeError handles the ErrorResponse m, which has e, and returns the error of the answer.
	TakeError(e *wire.Error, m []byte, want Reply) error
	// TakeNotice reports whether a NoticeResponse is only meant for the proxy. RepeatsNotice reports whether another shard has given it already.
	TakeNotice(m []byte) bool
	RepeatsNotice(m []byte) bool
	// TakeUnasked takes ParameterStatus and NotificationResponse.
	TakeUnasked(m []byte) error
	// Described compares the description of a statement with the one that clients have got. After an error, the lane ignores all answers up to Sync.
	Described(st *backend.Statement, params, columns []byte, by Reply) error
	// CopyIn answers the CopyInResponse m to a statement of the client.
	CopyIn(m []byte) error
}
