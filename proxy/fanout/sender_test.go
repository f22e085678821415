package fanout

import (
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/wire"
)

func TestReportError(t *testing.T) {
	shared := branchtest.Unconnected(t, cluster.Live{})
	for _, c := range []struct {
		err  error
		code string // "": the client gets no message
		ends bool   // the error ends the session
	}{
		{err: lane.ErrSent},
		{err: &lane.ServerError{Severity: wire.SeverityError, Code: "23505"}, code: "23505"},
		{err: &lane.LostError{Err: io.EOF}, code: "08006"},
		{err: &lane.LostError{Err: wire.Fatalf("57P01", "shutdown"), Undone: true}, code: "40001"},
		{err: new(attempt.StaleError), code: "40001"},
		{err: &router.Error{Code: "0A000"}, code: "0A000"},
		{err: &attempt.NoBackendError{Err: wire.Fatalf("28P01", "password")}, code: "28P01"},
		{err: &attempt.NoBackendError{Err: backend.ErrFull}, code: "53300"},
		{err: &attempt.NoBackendError{Err: backend.ErrCanceled}, code: "57014"},
		{err: &attempt.NoBackendError{Err: io.EOF}, code: "57P03"},
		{err: &attempt.NoBackendError{Err: backend.ErrHungUp}, ends: true},
		{err: &output.ClientError{Err: io.EOF}, ends: true},
	} {
		s, what, code := branchtest.NewSession(t, shared), fmt.Sprintf("ReportError(%v): ", c.err), ""
		s.Control("BEGIN")
		branchtest.Expect(t, what+"ends the session", New(s.Client, s.Round, s.Stmt, s.Params, s.Set).ReportError(c.err) != nil, c.ends)
		branchtest.Expect(t, what+"the transaction has failed", s.Tx.Failed, !c.ends)
		if body := s.Flush().Last('E'); body != nil {
			e, err := wire.DecodeError(body)
			branchtest.Must(t, err)
			branchtest.Expect(t, what+"severity", e.Severity, wire.SeverityError)
			code = e.Code
		}
		branchtest.Expect(t, what+"SQLSTATE", code, c.code)
	}
}

func TestTagSum(t *testing.T) {
	for tags, want := range map[string]string{"INSERT 0 2,INSERT 0 3": "INSERT 0 5", "UPDATE 0,UPDATE 0": "UPDATE 0", "DROP TABLE,DROP TABLE": "DROP TABLE"} {
		var sum TagSum
		for tag := range strings.SplitSeq(tags, ",") {
			sum.Add(tag)
		}
		branchtest.Expect(t, "sum of "+tags, sum.String(), want)
	}
}

func TestKeysOf(t *testing.T) {
	const columns = "\xff\xff\xff\xff" + "\x00\x00\x00\x00" + "\x00\x00\x00\x02ab"
	keys := make([][]byte, 3)
	for n := range len(columns) {
		branchtest.Expect(t, fmt.Sprintf("keysOf(%d bytes)", n), keysOf([]byte(columns[:n]), keys), 0)
	}
	branchtest.Expect(t, "keysOf(a whole row)", keysOf([]byte(columns+"rest"), keys), len(columns))
	if want := [][]byte{nil, {}, []byte("ab")}; !reflect.DeepEqual(keys, want) {
		t.Errorf("keys = %#v, want %#v", keys, want)
	}
}
