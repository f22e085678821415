package copyin

import (
	"bytes"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/copydata"
	"shardproxy/topology"
	"shardproxy/wire"
)

// linesMax is for how many lines of each shard the proxy remembers where they are in the client's data, 4 bytes
// each. The latest lines are enough: an error names the line that the shard has just read, and the shard is behind the
// proxy only by what the two connections buffer.
const linesMax = 1 << 20

// lineNumbers says where the lines that a shard was sent are in the client's data. The header does not count.
type lineNumbers struct {
	forgotten int      // lines of the shard before numbers
	numbers   []uint32 // from 1
}

// noteLines notes the lines of the client's data that a row takes.
func (in *Load) noteLines(to *target, row []byte) {
	if in.stmt.Format == copydata.Binary {
		return
	}
	lines := &to.lines
	if len(lines.numbers) >= linesMax {
		lines.forgotten += linesMax / 2
		lines.numbers = slices.Delete(lines.numbers, 0, linesMax/2)
	}
	for range max(bytes.Count(row, []byte("\n")), 1) {
		in.lines++
		lines.numbers = append(lines.numbers, uint32(in.lines))
	}
}

var copyLine = regexp.MustCompile(`(?s)^(COPY .*?, line )(\d+)(.*)$`)

// RestoreLine changes the context of a shard's error about the current piece: it names the line as the client has sent it.
func (in *Load) RestoreLine(shard topology.ShardID, e *wire.Error) {
	m := copyLine.FindStringSubmatch(e.Where)
	if m == nil {
		return
	}
	if to := in.targetOn(shard); to != nil && in.splits() {
		n, _ := strconv.Atoi(m[2])
		header := bytes.Count(in.rows.Header(), []byte("\n"))
		if i := n - 1 - header - to.lines.forgotten; i >= 0 && i < len(to.lines.numbers) {
			m[2] = strconv.Itoa(header + int(to.lines.numbers[i]))
		}
	}
	if quoted, ok := strings.CutPrefix(m[3], `: "`); ok { // the shard's line begins with the values that the proxy has added
		fields := strings.SplitN(quoted, string([]byte{in.stmt.Delimiter}), len(in.stmt.Draws)+len(in.Times)+1)
		m[3] = `: "` + fields[len(fields)-1]
	}
	e.Where = m[1] + m[2] + m[3]
}
