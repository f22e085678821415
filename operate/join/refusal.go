package join

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/shard/fence"
)

// Refusal says why a shard was not added, and what to do next.
type Refusal struct {
	Code    string // SQLSTATE
	Message string
	Hint    string
}

func (r *Refusal) Error() string { return r.Message }

// SQLSTATEs of refusals.
const (
	cannotConnect  = "08001"
	noPrivilege    = "42501"
	undefined      = "42704"
	duplicate      = "42710"
	nameTooLong    = "42622"
	limitReached   = "53400"
	notInState     = "55000"
	inUse          = "55006"
	lockNotHad     = "55P03"
	canceled       = "57014"
	wrongPassword  = "28P01"
	noSuchRole     = "28000"
	noSuchDatabase = "3D000"
)

func refuse(code, hint, format string, args ...any) *Refusal {
	return &Refusal{Code: code, Message: fmt.Sprintf(format, args...), Hint: hint}
}

// mapError wraps an error of Keeper.Apply. It is returned as it is, because the caller can handle it.
type mapError struct{ error }

func (e mapError) Unwrap() error { return e.error }

// failed returns a Refusal for an unexpected error. It has the server's SQLSTATE, and a hint to try again.
func failed(what string, err error) error {
	if errors.As(err, new(*Refusal)) || errors.As(err, new(mapError)) {
		return err
	}
	code := notInState
	var answer *pgconn.PgError
	hint := "Repeat the command once that is mended: it goes on from what there is."
	switch {
	case errors.As(err, &answer):
		code = answer.Code
		if code == noPrivilege {
			hint = "The service user makes the schema and writes the rows: it must be a superuser on the new server, or own what it makes there. " + hint
		}
	case errors.Is(err, fence.ErrBusy):
		code = lockNotHad
	case errors.Is(err, context.Canceled):
		code = canceled
	case pgconn.Timeout(err):
		code = cannotConnect
	}
	return refuse(code, hint, "%s: %v", what, err)
}

// unreachable returns a Refusal that says why the proxy cannot connect to a node.
func unreachable(what string, err error) error {
	var answer *pgconn.PgError
	if !errors.As(err, &answer) {
		return refuse(cannotConnect, "The proxies must reach it: look at host, port, firewall and pg_hba.conf, and that the server runs.",
			"%s does not answer: %v", what, oneLine(err))
	}
	hint := "Look at the log of the server."
	switch answer.Code {
	case wrongPassword, noSuchRole:
		hint = "The proxies log in as cluster.service_user: make that role and those of the users on the new server, " +
			"with the same passwords (pg_dumpall --roles-only has them, but only for a superuser), and let them in by pg_hba.conf."
	case noSuchDatabase:
		hint = "Make an empty database there, with the encoding and the locale of the others, owned by the same role: createdb."
	}
	return refuse(answer.Code, hint, "%s does not let the service user in: %s", what, answer.Message)
}

func oneLine(err error) string { return strings.Join(strings.Fields(err.Error()), " ") }
