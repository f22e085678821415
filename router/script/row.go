package script

// RowFields reads the text of a row. A field that is NULL becomes null.
func RowFields(text, null string) (fields []string) {
	var field []byte
	quoted, start := false, 1
	for i := 1; i < len(text); i++ {
		switch c := text[i]; {
		case i == len(text)-1 || c == ',' && !quoted:
			if i == start {
				field = []byte(null)
			}
			fields, field, start = append(fields, string(field)), nil, i+1
		case c == '\\' || c == '"' && quoted && text[i+1] == '"':
			i++
			field = append(field, text[i])
		case c == '"':
			quoted = !quoted
		default:
			field = append(field, c)
		}
	}
	return fields
}
