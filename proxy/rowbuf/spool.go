package rowbuf

import (
	"errors"
	"iter"
	"os"
	"slices"

	"shardproxy/wire"
)

// Spool is a temporary file for the rows of one statement. The file has no name, so it also vanishes if the proxy is killed.
type Spool struct {
	PageBytes int    // a Buffer that holds more writes its rows as a page
	Blocks    func() // is called before the file is used

	file *os.File // nil before the first page
	size int64
}

// page is some rows of a Buffer in a Spool, one column after another.
type page struct {
	at      int64
	columns []int // their lengths
	through int   // how many rows the Buffer has up to the end of this page
}

// Close frees the disk space.
func (s *Spool) Close() {
	if s.file != nil {
		_ = s.file.Close()
	}
}

func (s *Spool) write(data []byte) (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp("", "shardproxy-rows-"); err == nil {
			err = os.Remove(s.file.Name())
		}
		if err != nil {
			return err
		}
	}
	_, err = s.file.Write(data)
	s.size += int64(len(data))
	return err
}

func spoolError(err error) error {
	return wire.Errorf(wire.CodeDiskFull, "the proxy cannot keep the rows of this statement in a temporary file: %v", err).
		WithHint("Give the proxy a writable folder with enough space: the environment variable TMPDIR names it. Or add a condition on the rows.")
}

// Spooled reports whether some rows are on disk. Only Pages and Unspool read those.
func (p *Buffer) Spooled() bool { return len(p.pages) > 0 }

// writePage moves the rows of Columns to the Spool.
func (p *Buffer) writePage() error {
	s := p.Bounds.Spool
	s.Blocks()
	written := page{at: s.size, through: p.Rows}
	for i, column := range p.Columns {
		if err := s.write(column); err != nil {
			p.Bounds.Full = true
			return spoolError(err)
		}
		written.columns, p.Columns[i] = append(written.columns, len(column)), column[:0]
	}
	p.pages, p.held = append(p.pages, written), 0
	return nil
}

// Pages yields all rows, some at a time. It yields at least one Buffer. Each is valid until the next one.
func (p *Buffer) Pages() iter.Seq2[*Buffer, error] {
	return func(yield func(*Buffer, error) bool) {
		columns, before := make([][]byte, len(p.Columns)), 0
		for _, page := range p.pages {
			p.Bounds.Spool.Blocks()
			var failed error
			for i, size := range page.columns {
				columns[i] = slices.Grow(columns[i][:0], size)[:size]
				_, err := p.Bounds.Spool.file.ReadAt(columns[i], page.at)
				failed, page.at = errors.Join(failed, err), page.at+int64(size)
			}
			if failed != nil {
				yield(nil, spoolError(failed))
				return
			}
			if !yield(&Buffer{Columns: slices.Clone(columns), Rows: page.through - before}, nil) {
				return
			}
			before = page.through
		}
		if before < p.Rows || before == 0 {
			yield(&Buffer{Columns: slices.Clone(p.Columns), Rows: p.Rows - before}, nil)
		}
	}
}

// Unspool brings all rows into memory. The caller has asked Bounds.FitMemory.
func (p *Buffer) Unspool() error {
	if !p.Spooled() {
		return nil
	}
	all := make([][]byte, len(p.Columns))
	for page, err := range p.Pages() {
		if err != nil {
			return err
		}
		for i, column := range page.Columns {
			all[i] = append(all[i], column...)
		}
	}
	p.Columns, p.pages = all, nil
	return nil
}
