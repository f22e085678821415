package wire

import "shardproxy/wire/loop"

// FlushTogether tries to send the output of several streams in one system call. No stream may be lent to another task than
// the caller's. The caller must then Flush each stream, which sends the rest and reports errors.
func FlushTogether(streams []*Stream) {
	var task *loop.Task
	writes := make([]loop.Write, 0, len(streams))
	for _, s := range streams {
		if s.joins() {
			task, writes = s.polled.Owner, append(writes, loop.Write{Conn: s.polled, Data: s.out})
		}
	}
	task.SendTogether(writes)
	for _, s := range streams {
		if s.joins() {
			s.BytesWritten += int64(writes[0].Sent)
			s.out, writes = append(s.out[:0], s.out[writes[0].Sent:]...), writes[1:]
		}
	}
}

// joins reports whether the stream has output that can go to its socket as it is.
func (s *Stream) joins() bool {
	_, bare := s.conn.(*socket)
	return bare && s.plain && s.werr == nil && len(s.out) > 0
}
