package copier

import (
	"strconv"
	"strings"

	"shardproxy/proxy/output"
	"shardproxy/wire"
)

// copyNotices passes on the notices of the shards at the end of COPY FROM. With ON_ERROR ignore (PostgreSQL 17) each
// shard says how many rows it has skipped; the client gets one notice with the sum.
type copyNotices struct {
	out     *output.Output
	skipped int
	last    *wire.Error // the notice of the last shard that skipped rows
}

// take takes the NoticeResponse message m of a shard. It counts skipped rows, and passes all other notices to the
// client.
func (n *copyNotices) take(m []byte) {
	e, err := wire.DecodeError(m[5:])
	switch {
	case err == nil && e.Routine == "CopyFrom" && e.Severity == wire.SeverityNotice:
		count, _, _ := strings.Cut(e.Message, " ")
		rows, _ := strconv.Atoi(count)
		n.skipped += rows
		if n.skipped > rows { // the text has the number of this shard alone, and perhaps "1 row was"
			e.Message = strconv.Itoa(n.skipped) + " rows were skipped due to data type incompatibility"
		}
		n.last = e
	case err == nil && strings.HasPrefix(e.Routine, "CopyFrom"):
		// LOG_VERBOSITY verbose. The notice is dropped: it names a line of the shard's data, not of the client's.
	default:
		n.out.Write(m)
	}
}

// end sends the client the notice with the sum, if any shard has skipped rows.
func (n *copyNotices) end() {
	if n.last != nil {
		n.out.SetAppended(n.last.AppendNotice(n.out.Append()))
	}
}
