package wire

import "encoding/binary"

// TypeModifiers returns the type modifier of each column in the body of a RowDescription. fields is the result of RowDescription(body).
func TypeModifiers(body []byte, fields []Field) []int32 {
	modifiers := make([]int32, len(fields))
	body = body[2:]
	for i, f := range fields {
		body = body[len(f.Name)+1:]
		modifiers[i], body = int32(binary.BigEndian.Uint32(body[12:])), body[18:]
	}
	return modifiers
}
