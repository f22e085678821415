package wire

import "bytes"

// tagBytes is how many bytes of a CommandComplete, head included, countsAsStatement needs.
const tagBytes = headSize + len("COMMIT\x00")

// endsStatement reports whether a server ends a statement with a message of this type.
func endsStatement(typ byte) bool { return typ == 'C' || typ == 'E' }

// count adds to Completed if m ends a statement. m has at least the first tagBytes of a message, or all of it.
func (s *Stream) count(m []byte) {
	if s.Completed != nil && endsStatement(m[0]) && (m[0] == 'E' || countsAsStatement(m[headSize:])) {
		s.Completed.Add(1)
	}
}

// countsAsStatement reports whether a command tag counts: all do except BEGIN, START TRANSACTION, COMMIT and SET. COMMIT PREPARED counts.
func countsAsStatement(tag []byte) bool {
	return !bytes.HasPrefix(tag, []byte("BEGIN")) && !bytes.HasPrefix(tag, []byte("START")) &&
		!bytes.HasPrefix(tag, []byte("COMMIT\x00")) && !bytes.HasPrefix(tag, []byte("SET"))
}
