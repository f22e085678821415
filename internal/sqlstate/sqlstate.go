// Package sqlstate reads the SQLSTATE of a server's error, whether pgconn or package wire has received the error.
package sqlstate

import (
	"errors"
	"slices"
)

// Of returns the SQLSTATE in err, "" if err has none.
func Of(err error) string {
	var answer interface{ SQLState() string }
	if errors.As(err, &answer) {
		return answer.SQLState()
	}
	return ""
}

// Is reports whether err has one of the SQLSTATEs.
func Is(err error, codes ...string) bool { return slices.Contains(codes, Of(err)) }
