package output

import "slices"

// target says where the answer of the innermost statement goes. The zero value is the client.
type target struct {
	divert func([]byte)

	collects   bool
	start      Position
	bytesMax   int
	overflowed bool // Write has dropped bytes, so a message may be cut
}

// Collect calls run, and returns what run has written. The client gets none of it, except as Flush says. Calls nest.
// With more than bytesMax bytes, the answer is empty and whole is false.
func (o *Output) Collect(bytesMax int, run func()) (answer Messages, whole bool) {
	outer := o.target
	o.target = target{collects: true, start: o.Position(), bytesMax: bytesMax}
	defer func() {
		o.collected, o.target = o.collected[:o.offsetOf(o.target.start)], outer
		if !outer.collects {
			o.collected = nil // an idle session keeps no buffer
		}
	}()
	if run(); o.target.overflowed {
		return nil, false
	}
	return slices.Clone(o.collected[o.offsetOf(o.target.start):]), true
}

// DivertRows calls run, and gives take the body of each DataRow that run passes to Write. It drops RowDescription; other messages go their usual way.
// The result is false if a row was dropped for having more than rowBytesMax bytes.
func (o *Output) DivertRows(rowBytesMax int, take func(row []byte), run func()) (whole bool) {
	var pending Messages // begins with a message that is not complete yet
	outer := o.target.divert
	defer func() { o.target.divert = outer }()
	o.target.divert = func(p []byte) {
		if len(pending) > rowBytesMax {
			return
		}
		pending = append(pending, p...)
		for m := range pending.All() {
			if pending = pending[len(m):]; m[0] == 'D' {
				take(m[headBytes:])
			} else if m[0] != 'T' {
				o.Add(m)
			}
		}
	}
	run()
	return len(pending) == 0
}

// Diverts reports whether DivertRows takes the rows. TakeBack and Since do not reach these.
func (o *Output) Diverts() bool { return o.target.divert != nil }
