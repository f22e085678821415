package copydata

import (
	"fmt"
	"strings"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// DefaultRowMax is the longest row, in bytes, that a Splitter takes.
const DefaultRowMax = 64 << 20

// Splitter cuts the data of COPY … FROM STDIN into rows and gives each with the hash of its
// shard key. Rows keep their bytes, line end included. The data may be cut into chunks anywhere;
// what is held between them is at most one row.
//
// Every shard that gets rows is sent the same COPY statement, then Header, its rows, Trailer.
//
// A row that the server is certain to refuse (too few columns, a key that is no value of its
// type, NULL where the column does not take it) goes with hash 0, so that a shard reports it in
// PostgreSQL's own words. What no single shard could see is an *sqltext.Error: a NULL key that could be
// stored, a row without end, mixed line ends.
type Splitter struct {
	RowMax  int  // bytes; may be set before the first Feed
	Foreign bool // the data's encoding is not the server's: a text key beyond ASCII is refused. As RowMax

	stmt       *Layout
	format     rowReader
	held       []byte // the begun row
	header     []byte
	headerLeft int  // lines of the header that are still to come; the head of the binary format counts as one
	ended      bool // all that follows is ignored, or in binary refused
	null       shardkey.NullRule
}

// rowReader finds the rows of one format.
type rowReader interface {
	// row gives the length of the row that data begins with, and how much of it is to be sent:
	// all, or nothing of an end mark. 0 where more is needed; it is then called again with the
	// same bytes and more behind them. last says that no more will come. end says that this was
	// the end of the data, whatever follows.
	row(data []byte, last bool) (size, send int, end bool, err error)
	// read reads a field of the row that was just found; in the binary format only the shard key. The value is valid until the next call.
	read(row []byte, at int) (value []byte, found keyFound)
}

// keyFound says what a row has where its key should be.
type keyFound uint8

const (
	keyMissing keyFound = iota // too few columns
	keyNull
	keyValue
)

// NewSplitter makes the splitter of a COPY … FROM STDIN with the key among its columns.
func NewSplitter(stmt *Layout) *Splitter {
	s := &Splitter{RowMax: DefaultRowMax, stmt: stmt}
	if stmt.Table.Kind.ByKey() {
		s.null = shardkey.NullRuleOf(stmt.Table)
	}
	switch stmt.Format {
	case Binary:
		s.format = &binaryReader{stmt: stmt}
	case CSV:
		s.format = &csvReader{stmt: stmt}
	default:
		s.format = &textReader{stmt: stmt}
	}
	if s.headerLeft = stmt.HeaderLines; stmt.Format == Binary {
		s.headerLeft = 1
	}
	return s
}

// Header is what the data of each shard begins with: the header lines, or the head of the binary
// format. It is complete before the first row is given.
func (s *Splitter) Header() []byte { return s.header }

// Trailer is what the data of each shard ends with.
func (s *Splitter) Trailer() []byte {
	if s.stmt.Format == Binary {
		return []byte{0xff, 0xff}
	}
	return nil
}

// Feed takes the next chunk and calls emit for each row that ends in it, in order. row is valid
// during the call only. An error of emit ends Feed and is returned as it is; then, and after any
// other error, the splitter is of no further use.
func (s *Splitter) Feed(chunk []byte, emit func(hash topology.KeyHash, row []byte) error) error {
	data := chunk
	if len(s.held) > 0 {
		s.held = append(s.held, chunk...)
		data = s.held
	}
	rest, err := s.take(data, false, emit)
	if err != nil {
		return err
	}
	if len(rest) > s.RowMax {
		return s.tooLong()
	}
	s.held = append(s.held[:0], rest...)
	return nil
}

// Finish says that the data has ended, which ends a last row without a line end.
func (s *Splitter) Finish(emit func(hash topology.KeyHash, row []byte) error) error {
	rest, err := s.take(s.held, true, emit)
	switch {
	case err != nil:
	case s.stmt.Format == Binary && s.headerLeft > 0:
		err = &sqltext.Error{Code: "22P04", Message: "COPY file signature not recognized"}
	case len(rest) > 0:
		err = &sqltext.Error{Code: "22P04", Message: "unexpected EOF in COPY data"}
	}
	s.held = nil
	return err
}

// take gives the rows in data and returns what is left of it.
func (s *Splitter) take(data []byte, last bool, emit func(topology.KeyHash, []byte) error) ([]byte, error) {
	for s.headerLeft > 0 && len(data) > 0 && !s.ended {
		n, err := s.takeHeader(data, last)
		if n == 0 || err != nil {
			return data, err
		}
		data = data[n:]
	}
	for len(data) > 0 && !s.ended {
		size, send, end, err := s.format.row(data, last)
		if err != nil {
			return nil, err
		}
		if size == 0 {
			return data, nil
		}
		if size > s.RowMax {
			return nil, s.tooLong()
		}
		s.ended = end
		if send > 0 {
			if err := s.checkFixed(data[:send]); err != nil {
				return nil, err
			}
			hash, err := s.hash(data[:send])
			if err != nil {
				return nil, err
			}
			if err := emit(hash, data[:send]); err != nil {
				return nil, err
			}
		}
		data = data[size:]
	}
	if b, ok := s.format.(*binaryReader); ok && len(data) > 0 && !b.failed {
		return nil, &sqltext.Error{Code: "22P04", Message: "received copy data after EOF marker"}
	}
	return nil, nil
}

// takeHeader keeps the line of the header that data begins with, and gives its length, 0 for not yet.
func (s *Splitter) takeHeader(data []byte, last bool) (size int, err error) {
	var send int
	if s.stmt.Format == Binary {
		size, err = binaryHeader(data)
		send = size
	} else {
		size, send, s.ended, err = s.format.row(data, last)
	}
	if size == 0 || err != nil {
		return 0, err
	}
	line := data[:send]
	if send > 0 && len(s.stmt.Drawn) > 0 && s.stmt.Format != Binary {
		names := make([]string, len(s.stmt.Drawn))
		for i, column := range s.stmt.Drawn {
			names[i] = s.stmt.Table.Columns[column].Name
		}
		line = s.stmt.with(nil, line, names)
	}
	s.headerLeft--
	if s.header = append(s.header, line...); len(s.header) > s.RowMax {
		return 0, s.tooLong()
	}
	return size, nil
}

// checkFixed refuses a row that names the current time in one of Layout.Fixed.
func (s *Splitter) checkFixed(row []byte) error {
	if s.stmt.Format == Binary {
		return nil
	}
	for _, f := range s.stmt.Fixed {
		column := &s.stmt.Table.Columns[f.Column]
		if value, _ := s.format.read(row, f.At); sqltext.MovingValue(column.Type, string(value)) {
			return &sqltext.Error{
				Code: "0A000",
				Message: fmt.Sprintf("the value %q of column %q stands for the current time, which differs between the copies of a reference table",
					value, column.Name),
				Hint: "Write the time itself into the data, or INSERT the row.",
			}
		}
	}
	return nil
}

// hash is the hash of a row's key.
func (s *Splitter) hash(row []byte) (topology.KeyHash, error) {
	if s.stmt.Key >= s.stmt.Columns { // it is drawn
		return 0, nil
	}
	if s.stmt.Key < 0 {
		return topology.NullKey, nil
	}
	value, found := s.format.read(row, s.stmt.Key)
	switch found {
	case keyMissing:
		return 0, nil
	case keyNull:
		switch s.null {
		case shardkey.NullRefused:
			return 0, shardkey.NullError(s.stmt.Table)
		case shardkey.NullPlaced:
			return topology.NullKey, nil
		}
		return 0, nil
	}
	table := s.stmt.Table
	column := &table.Columns[table.Key]
	if s.Foreign && table.KeyType == topology.KeyText && !shardkey.IsASCII(value) {
		return 0, shardkey.EncodingError()
	}
	hash, state := shardkey.HashParam(table.KeyType, value, s.stmt.Format == Binary, column.Type, shardkey.Into(column))
	if state == shardkey.Unknown {
		return 0, &sqltext.Error{
			Code:    "0A000",
			Message: fmt.Sprintf("the shard key %q of a row is in a form that shardproxy cannot read", table.KeyColumn()),
			Hint:    "Write integers in decimal digits, texts without blanks at their end, or INSERT the row.",
		}
	}
	return hash, nil
}

func (s *Splitter) tooLong() *sqltext.Error {
	return &sqltext.Error{
		Code:    "54000",
		Message: "COPY row is too long",
		Detail:  fmt.Sprintf("The limit is %d bytes.", s.RowMax),
		Hint:    "A quote without its end makes one row of all that follows.",
	}
}

// SafeEncoding reports whether text of a client encoding can be split by its bytes: every byte
// below 0x80 is that ASCII character. In SJIS, BIG5, GBK, UHC, JOHAB, GB18030 and SHIFT_JIS_2004
// it may be the second half of another. An unknown name is not safe.
func SafeEncoding(name string) bool {
	var plain strings.Builder // as PostgreSQL's clean_encoding_name: letters and digits, lower case
	for i := range len(name) {
		if c := sqltext.Lower(name[i]); c >= 'a' && c <= 'z' || c >= '0' && c <= '9' {
			plain.WriteByte(c)
		}
	}
	switch plain.String() {
	case "utf8", "unicode", "sqlascii", "eucjp", "euccn", "euckr", "euctw", "eucjis2004", "muleinternal", "koi8", "koi8r", "koi8u",
		"latin1", "latin2", "latin3", "latin4", "latin5", "latin6", "latin7", "latin8", "latin9", "latin10",
		"iso88591", "iso88592", "iso88593", "iso88594", "iso88595", "iso88596", "iso88597", "iso88598", "iso88599",
		"iso885910", "iso885913", "iso885914", "iso885915", "iso885916", "abc", "alt", "vscii", "tcvn", "tcvn5712", "win",
		"win1250", "win1251", "win1252", "win1253", "win1254", "win1255", "win1256", "win1257", "win1258", "win866", "win874",
		"windows866", "windows874", "windows1250", "windows1251", "windows1252", "windows1253", "windows1254", "windows1255",
		"windows1256", "windows1257", "windows1258":
		return true
	}
	return false
}
