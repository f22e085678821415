package rowbuf

// Count measures rows. Their bytes are those of the DataRow messages without heads, as for Bounds.
type Count struct {
	Rows, Bytes int64
}

// Note counts a row of so many bytes.
func (c *Count) Note(bytes int) {
	c.Rows++
	c.Bytes += int64(bytes)
}

// Since returns what has been counted after an earlier value of c.
func (c *Count) Since(earlier Count) Count {
	return Count{Rows: c.Rows - earlier.Rows, Bytes: c.Bytes - earlier.Bytes}
}
