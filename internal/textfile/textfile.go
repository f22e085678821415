// Package textfile reads text files as people and their editors save them: with a byte-order mark, in UTF-16, with
// any line ends.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// errNULs is the error for a text with bytes of value 0, which none of our text files may have.
var errNULs = errors.New("holds NUL bytes, as UTF-16 without a byte-order mark does: save it as UTF-8")

// NewReader returns a reader that converts r to UTF-8 without a byte-order mark, and all line ends to \n.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, transform.Chain(unicode.BOMOverride(transform.Nop), new(lineEnds)))
}

// lineEnds is the transform.Transformer that turns \r\n and \r into \n.
type lineEnds struct{ last byte }

func (e *lineEnds) Reset() { e.last = 0 }

func (e *lineEnds) Transform(dst, src []byte, _ bool) (written, read int, err error) {
	for i, c := range src {
		if written == len(dst) {
			return written, i, transform.ErrShortDst
		}
		if dst[written] = c; c == '\r' {
			dst[written] = '\n'
		}
		if c != '\n' || e.last != '\r' {
			written++
		}
		e.last = c
	}
	return written, len(src), nil
}

// Read reads all of r as NewReader does.
func Read(r io.Reader) ([]byte, error) {
	text, err := io.ReadAll(NewReader(r))
	if err != nil {
		return nil, err
	}
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errNULs
	}
	return text, nil
}

// ReadFile reads the file at path as Read does.
func ReadFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	text, err := Read(f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return text, nil
}
