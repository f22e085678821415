package branchtest

import (
	"errors"
	"testing"

	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/wire"
)

// Must ends the test after an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Expect fails the test unless got is want.
func Expect[T comparable](t testing.TB, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s = %v, want %v", what, got, want)
	}
}

// Code returns the SQLSTATE of an error, or else its text. It is "" for nil.
func Code(err error) string {
	if e, ok := errors.AsType[*lane.ServerError](err); ok {
		return e.Code
	}
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e.Code
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// Types returns the type of each message.
func Types(ms output.Messages) string {
	var types []byte
	for m := range ms.All() {
		types = append(types, m[0])
	}
	return string(types)
}
