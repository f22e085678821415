package copydata

import "shardproxy/topology"

// Format is the format of COPY's data.
type Format uint8

const (
	Text Format = iota
	CSV
	Binary
)

// Layout says how the data of a COPY is written, and where the shard key is in it.
type Layout struct {
	Table        *topology.Table
	Columns      int // how many columns are copied
	Key          int // position of the shard key among them, -1 where it is not copied; behind them: that of a drawn column
	Format       Format
	Delimiter    byte
	Quote        byte
	Escape       byte
	Null         string
	HeaderLines  int  // lines before the first row
	ForceNull    bool // CSV: a quoted key that looks like Null is NULL
	ForceNotNull bool // CSV: a key that looks like Null is not NULL

	// Drawn are the table's columns that take numbers from sequences, as the data does not have them: each row gets them before its own columns.
	Drawn []int
	Times int // so many of the last Drawn have defaults with the time of the transaction instead. In the binary format their values are hexadecimal

	Fixed []Field // of a reference table: the fields that must not name the current time, as each shard would read its own
}

// Field is a position in the rows of the data, with its column of the table.
type Field struct{ At, Column int }
