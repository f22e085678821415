package parameters

import (
	"strings"

	"shardproxy/router/sqltext"
)

// Isolation is an isolation level. READ UNCOMMITTED is ReadCommitted, as in PostgreSQL.
type Isolation uint8

const (
	ReadCommitted Isolation = iota
	RepeatableRead
	Serializable
)

func (i Isolation) String() string {
	return [...]string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"}[i]
}

// isolationOf reads the name of a level, or its first word.
func isolationOf(name string) Isolation {
	switch first, _, _ := strings.Cut(name, " "); {
	case strings.EqualFold(first, "serializable"):
		return Serializable
	case strings.EqualFold(first, "repeatable"):
		return RepeatableRead
	}
	return ReadCommitted
}

// Modes are the characteristics of a transaction.
type Modes struct {
	Isolation Isolation
	ReadOnly  bool
}

// Modes returns the modes of the current transaction, by the statements that have set them and the session's defaults. It asks no shard.
func (s *Parameters) Modes() Modes {
	settings := s.Settings
	if s.block.Open {
		settings = s.block.Before
	}
	m := Modes{isolationOf(s.valueIn(settings, "default_transaction_isolation")), isOn(s.valueIn(settings, "default_transaction_read_only"))}
	if !s.block.Open {
		return m
	}
	for _, e := range s.block.Modes(true) {
		switch e.Sets.Name {
		case "transaction_read_only":
			m.ReadOnly = isOn(e.Sets.Value)
		case "transaction_isolation":
			m.Isolation = isolationOf(e.Sets.Value)
		}
		m.readFrom(e.SQL)
	}
	return m
}

// readFrom takes the modes in a BEGIN or SET TRANSACTION.
func (m *Modes) readFrom(sql string) {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	for last := ""; lx.Next() != sqltext.TokEnd; last = sql[lx.Start:lx.Pos] {
		switch word := sql[lx.Start:lx.Pos]; {
		case strings.EqualFold(last, "level"):
			m.Isolation = isolationOf(word)
		case strings.EqualFold(last, "read") && (strings.EqualFold(word, "only") || strings.EqualFold(word, "write")):
			m.ReadOnly = strings.EqualFold(word, "only")
		}
	}
}

// isOn reads a valid value of a boolean parameter.
func isOn(value string) bool {
	return strings.EqualFold(value, "on") || value != "" && strings.ContainsRune("tTyY1", rune(value[0]))
}
