package session

import (
	"strings"

	"shardproxy/router/sqltext"
)

// isolation is an isolation level. READ UNCOMMITTED is readCommitted, as in PostgreSQL.
type isolation uint8

const (
	readCommitted isolation = iota
	repeatableRead
	serializable
)

func (i isolation) String() string {
	return [...]string{"READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"}[i]
}

// isolationOf reads the name of a level, or its first word.
func isolationOf(name string) isolation {
	switch first, _, _ := strings.Cut(name, " "); {
	case strings.EqualFold(first, "serializable"):
		return serializable
	case strings.EqualFold(first, "repeatable"):
		return repeatableRead
	}
	return readCommitted
}

// modes are the characteristics of a transaction.
type modes struct {
	isolation isolation
	readOnly  bool
}

// modes returns the modes of the current transaction, by the statements that have set them and the session's defaults. It asks no shard.
func (s *parameters) modes() modes {
	settings := s.settings
	if s.tx.Open {
		settings = s.tx.before
	}
	m := modes{isolationOf(s.valueIn(settings, "default_transaction_isolation")), isOn(s.valueIn(settings, "default_transaction_read_only"))}
	if !s.tx.Open {
		return m
	}
	for _, e := range s.tx.Modes(true) {
		switch e.Sets.Name {
		case "transaction_read_only":
			m.readOnly = isOn(e.Sets.Value)
		case "transaction_isolation":
			m.isolation = isolationOf(e.Sets.Value)
		}
		m.readFrom(e.SQL)
	}
	return m
}

// readFrom takes the modes in a BEGIN or SET TRANSACTION.
func (m *modes) readFrom(sql string) {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	for last := ""; lx.Next() != sqltext.TokEnd; last = sql[lx.Start:lx.Pos] {
		switch word := sql[lx.Start:lx.Pos]; {
		case strings.EqualFold(last, "level"):
			m.isolation = isolationOf(word)
		case strings.EqualFold(last, "read") && (strings.EqualFold(word, "only") || strings.EqualFold(word, "write")):
			m.readOnly = strings.EqualFold(word, "only")
		}
	}
}

// isOn reads a valid value of a boolean parameter.
func isOn(value string) bool {
	return strings.EqualFold(value, "on") || value != "" && strings.ContainsRune("tTyY1", rune(value[0]))
}
