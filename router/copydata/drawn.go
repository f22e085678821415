package copydata

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

// Null stands for NULL among the values that are drawn. No text has this byte.
const Null = "\x00"

// AppendDrawn appends a row with the numbers of its Draws before its columns, and gives the hash of its key where that is one of
// them.
func (c *Layout) AppendDrawn(dst, row []byte, numbers []string) (to []byte, hash topology.KeyHash, keyed bool) {
	if at := c.Key - c.Columns; at >= 0 {
		if hash, keyed = topology.NullKey, true; numbers[at] != Null { // PostgreSQL has written it
			hash, _ = shardkey.HashParam(c.Table.KeyType, []byte(numbers[at]), false, 0, shardkey.Into(&c.Table.Columns[c.Table.Key]))
		}
	}
	if c.Format != Binary {
		return c.with(dst, row, numbers), hash, keyed
	}
	dst = binary.BigEndian.AppendUint16(dst, binary.BigEndian.Uint16(row)+uint16(len(numbers)))
	for i, number := range numbers {
		n, _ := strconv.ParseInt(number, 10, 64)
		switch of := c.Table.Columns[c.Drawn[i]].Type; {
		case number == Null:
			dst = append(dst, 0xff, 0xff, 0xff, 0xff)
		case i >= len(numbers)-c.Times:
			dst, _ = hex.AppendDecode(binary.BigEndian.AppendUint32(dst, uint32(len(number)/2)), []byte(number))
		case topology.KeyTypeOf(of) == topology.KeyText:
			dst = append(binary.BigEndian.AppendUint32(dst, uint32(len(number))), number...)
		case topology.KeyTypeOf(of) == topology.KeyUUID:
			dst, _ = hex.AppendDecode(append(dst, 0, 0, 0, 16), []byte(strings.ReplaceAll(number, "-", "")))
		case of == shardkey.OIDInt2 && int64(int16(n)) == n:
			dst = binary.BigEndian.AppendUint16(append(dst, 0, 0, 0, 2), uint16(n))
		case of == shardkey.OIDInt4 && int64(int32(n)) == n:
			dst = binary.BigEndian.AppendUint32(append(dst, 0, 0, 0, 4), uint32(n))
		default: // the server refuses what does not fit
			dst = binary.BigEndian.AppendUint64(append(dst, 0, 0, 0, 8), uint64(n))
		}
	}
	return append(dst, row[2:]...), hash, keyed
}

// with appends a line with further columns before its own. Only Null reads as NULL.
func (c *Layout) with(dst, row []byte, texts []string) []byte {
	for _, text := range texts {
		if text == Null {
			dst = append(append(dst, c.Null...), c.Delimiter)
			continue
		}
		if c.Format == CSV {
			quote, escape := string(c.Quote), string(c.Escape)
			text = strings.NewReplacer(quote, escape+quote, escape, escape+escape).Replace(text)
			dst = append(append(append(append(dst, quote...), text...), quote...), c.Delimiter)
			continue
		}
		for i := range len(text) { // an escape does not read as the null string
			if b := text[i]; i == 0 || b == c.Delimiter || b == '\\' || b < ' ' {
				dst = fmt.Appendf(dst, `\x%02x`, b)
			} else {
				dst = append(dst, b)
			}
		}
		dst = append(dst, c.Delimiter)
	}
	return append(dst, row...)
}
