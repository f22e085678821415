package txtime

import (
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// PostgreSQL reads the literal 'now' as the time of the transaction if the literal gets a type of time. Without a cast, a column gives that type.

const timestamptz = 1184

var timeTypes = map[uint32]string{1082: "date", 1083: "time", 1114: "timestamp", timestamptz: "timestamptz", 1266: "timetz"}

func (t *tokens) isNow(i int) bool { return sqltext.IsNow(t.text(i)) }

var timeTypeNames = []string{"timestamptz", "timestamp", "date", "time", "timetz"}

func (t *tokens) namesTimeType(i int) bool { return t.is(i, timeTypeNames...) }

func (t *tokens) compares(i int) bool { return t.is(i, "=", "<", ">", "<=", ">=", "<>", "!=") }

// fillWord replaces the literal 'now' at token i, if it stands alone for a value of that type.
func (e *editor) fillWord(i int, of uint32) {
	if timeTypes[of] != "" && e.isNow(i) && e.endsOperand(i+1) {
		e.fillCall(i, call{end: i + 1, typeName: timeTypes[of]}, "", false)
	}
}

func (t *tokens) endsOperand(i int) bool {
	return i >= len(t.list) || t.is(i, ",", ")", ";") || t.compares(i) || t.name(i) != "" && !t.is(i, "at", "collate")
}

// comparedWord fills the literal 'now' at token i, if it is compared with a column, or assigned to one.
func (e *editor) comparedWord(i int) {
	switch {
	case e.compares(i - 1):
		e.fillWord(i, e.typeOfOperand(i-2))
	case e.is(i-1, "from") && e.is(i-2, "distinct") && e.is(i-3, "is"):
		e.fillWord(i, e.typeOfOperand(i-4))
	case e.compares(i+1) && e.beginsOperand(i-1):
		if _, name, end := e.qualified(i + 2); e.endsOperand(end) {
			e.fillWord(i, e.typeOf(name))
		}
	}
}

func (t *tokens) beginsOperand(i int) bool {
	return t.is(i, "(", ",", "select", "set", "where", "on", "and", "or", "not", "when")
}

// typeOfOperand is typeOf for an operand that ends at token i. It returns 0 unless the operand is a column.
func (e *editor) typeOfOperand(i int) uint32 {
	first := i
	for e.is(first-1, ".") {
		first -= 2
	}
	if !e.beginsOperand(first - 1) {
		return 0
	}
	return e.typeOf(e.name(i))
}

// typeOf returns the type that a column has in all tables that the text names, or 0.
func (e *editor) typeOf(column string) (of uint32) {
	for i := range e.list {
		if e.is(i-1, "as") && e.name(i) == column {
			return 0
		}
		if !e.is(i-1, "from", "join", "update", "into", "using", ",") || e.name(i) == "" {
			continue
		}
		table, _ := e.tableAt(i)
		if own := typeIn(table, column); of == 0 {
			of = own
		} else if own != 0 && own != of {
			return 0
		}
	}
	return of
}

func typeIn(table *topology.Table, column string) uint32 {
	if table == nil || table.ColumnIndex(column) < 0 {
		return 0
	}
	return table.Columns[table.ColumnIndex(column)].Type
}

// callsFunction reports whether the bracket at token i may have the arguments of a function.
func (t *tokens) callsFunction(i int) bool {
	return t.name(i-1) != "" && !t.is(i-1, "select", "returning", "where", "and", "or", "when", "then", "else", "between", "default")
}
