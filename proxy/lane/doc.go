// Package lane speaks PostgreSQL's protocol with one backend of a session. It knows nothing of shards or of transactions over them.
//
//	Query, Bind, Ask, … ──► the backend's output, and a Reply for each message
//	Receive ──► by the oldest Reply: to the client's output, to Lane.Rows or Lane.Tag, or to nobody
//
// So the proxy's own messages leave in one write with the client's. Rows for the client pass in whole buffers, without being decoded.
package lane
