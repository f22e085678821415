package proxy

import (
	"testing"

	"shardproxy/proxy/cluster"
)

// TestWriteTooLargeForPieces has a write whose rows the proxy would have to keep beyond its limit.
func TestWriteTooLargeForPieces(t *testing.T) {
	k := filled(t, 20, func(c *cluster.Config) { c.FinishBytes = 64 << 10 })
	c := k.connect()
	const write = "UPDATE t SET v = v || 'x' RETURNING repeat('x', $1::int)"
	c.wantPipe("1 2 D:1000 bytes s Z:I", parse("", write), bind("", "", 1000), executeM("", 1), syncM)
	c.wantPipe("1 2 E:53200 Z:I", parse("", write), bind("", "", 20_000), executeM("", 1), syncM)
	last := k.keyOn(kitShards-1, 19) // the error of this row comes when too much was given
	c.wantPipe("1 2 E:53200 Z:I", parse("", write+", 1 / (user_id - $2)"), bind("", "", 20_000, last), executeM("", 1), syncM)
	c.want("SELECT DISTINCT length(v) FROM t", "T D:2 C:SELECT 1 Z:I")
	k.atRest()
}
