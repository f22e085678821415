package session

import (
	"bytes"
	"regexp"
	"slices"
	"strconv"

	"shardproxy/router/copydata"
)

// copyLinesMax is for how many lines of each shard the proxy remembers where they are in the client's data, 4 bytes
// each. The latest lines are enough: an error names the line that the shard has just read, and the shard is behind the
// proxy only by what the two connections buffer.
const copyLinesMax = 1 << 20

// copyLines says where the lines that a shard was sent are in the client's data.
type copyLines struct {
	first   int      // number of the shard's line that numbers begins with, from 1
	numbers []uint32 // line numbers in the client's data
}

// noteLines notes the lines of the client's data that a row takes, for the lanes that get the row.
func (in *copyIn) noteLines(row []byte, to ...*lane) {
	if !in.split || in.drawing.stmt.Format == copydata.Binary {
		return
	}
	if in.lines == nil {
		in.lines = map[*lane]*copyLines{}
		in.line = bytes.Count(in.rows.Header(), []byte("\n"))
		in.headerLines = in.line
	}
	n := max(bytes.Count(row, []byte("\n")), 1)
	for _, l := range to {
		lines := in.lines[l]
		if lines == nil {
			lines = &copyLines{first: 1 + in.headerLines}
			in.lines[l] = lines
		}
		if len(lines.numbers) >= copyLinesMax {
			lines.first += copyLinesMax / 2
			lines.numbers = slices.Delete(lines.numbers, 0, copyLinesMax/2)
		}
		for i := range n {
			lines.numbers = append(lines.numbers, uint32(in.line+i+1))
		}
	}
	in.line += n
}

var copyLine = regexp.MustCompile(`(?s)^(COPY .*?, line )(\d+)(.*)$`)

// restoreLine changes the line number in a shard's error, which counts the lines of that shard, to the line of the client's
// data.
func (in *copyIn) restoreLine(l *lane, err error) error {
	e, ok := err.(*serverError)
	if !ok {
		return err
	}
	m := copyLine.FindStringSubmatch(e.Where)
	if m == nil {
		return err
	}
	if lines := in.lines[l]; lines != nil {
		n, _ := strconv.Atoi(m[2])
		if i := n - lines.first; i >= 0 && i < len(lines.numbers) {
			m[2] = strconv.Itoa(int(lines.numbers[i]))
		}
	}
	if drawn := len(in.drawing.draws()); drawn > 0 && len(m[3]) > 3 && m[3][:3] == `: "` { // the error quotes the shard's line, which begins with the numbers from sequences
		parts := bytes.SplitN([]byte(m[3][3:]), []byte{in.drawing.stmt.Delimiter}, drawn+1)
		m[3] = `: "` + string(parts[len(parts)-1])
	}
	e.Where = m[1] + m[2] + m[3]
	return err
}
