package lane

import "shardproxy/proxy/output"

// Reply is an answer that a lane still owes for a message that was sent to it.
type Reply byte

const (
	ParseReply       Reply = 'P' // ParseComplete
	ParseHidden      Reply = 'p'
	ParseProbe       Reply = 'o' // ParseComplete; an error is returned to the proxy, not sent to the client
	BindReply        Reply = 'B' // BindComplete
	BindHidden       Reply = 'b'
	DescribeReply    Reply = 'D' // [ParameterDescription] RowDescription or NoData
	ExecuteReply     Reply = 'E' // rows, then CommandComplete, EmptyQueryResponse or PortalSuspended
	ExecuteTag       Reply = 'e' // rows for the client, but its tag in Lane.Tag: one of several shards
	ExecuteHidden    Reply = 'x'
	ExecuteIdentity  Reply = 'i' // the identity of the transaction, for Owner.TakeRow
	ExecuteReport    Reply = 'g' // a statement's report, likewise
	executeCollect   Reply = 'u' // rows for a buffer: see Collect
	executeMerged    Reply = 'm' // rows for a stream
	describeCompared Reply = 'h' // like DescribeReply, for the proxy: see Compare
	describeRows     Reply = 'R' // RowDescription for the client, as in the simple protocol; NoData is for the proxy
	describeKept     Reply = 'd' // [ParameterDescription] RowDescription or NoData, for Lane.Params and Lane.Described
	CloseReply       Reply = 'C' // CloseComplete
	closeHidden      Reply = 'c' // CloseComplete of a statement that the proxy closes
	closePortal      Reply = 'k' // CloseComplete of the proxy's own portal
	QueryReply       Reply = 'Q' // a simple Query for the client, up to ReadyForQuery
	QueryRows        Reply = 'r' // like QueryReply, but only the rows: not the first of several shards
	QueryTag         Reply = 't' // like QueryReply, but only the tag: the rows of the first shard stand for all
	QueryHidden      Reply = 'q' // a simple Query of the proxy's own: rows go to Lane.Rows
	QueryBegin       Reply = 'a' // like QueryHidden, for a BEGIN that the next statement does not wait for
	syncReply        Reply = 'S' // ReadyForQuery

	// Messages without a body that the proxy sends after the lane's answers. The value is the message's type.
	LocalParse  Reply = '1'
	LocalBind   Reply = '2'
	LocalClose  Reply = '3'
	LocalNoData Reply = 'n'
)

// endsReady reports whether ReadyForQuery ends the answer, also after an error.
func (r Reply) endsReady() bool {
	return r == QueryReply || r == QueryRows || r == QueryTag || r == QueryHidden || r == QueryBegin || r == syncReply
}

// ForClient reports whether the client gets the answer to a message of its pipeline.
func (r Reply) ForClient() bool {
	switch r {
	case ParseReply, BindReply, DescribeReply, ExecuteReply, CloseReply, LocalParse, LocalBind, LocalClose, LocalNoData:
		return true
	}
	return false
}

// Plans reports whether the server plans a prepared statement for this answer, and runs nothing.
func (r Reply) Plans() bool {
	return r == BindReply || r == BindHidden || r == DescribeReply || r == describeKept || r == describeCompared
}

func (r Reply) isLocal() bool {
	return r == LocalParse || r == LocalBind || r == LocalClose || r == LocalNoData
}

// WriteLocal gives the client a message without a body.
func WriteLocal(out *output.Output, r Reply) {
	if m := [...]byte{byte(r), 0, 0, 0, 4}; r == LocalParse {
		out.Keep(m[:])
	} else {
		out.Add(m[:])
	}
}
