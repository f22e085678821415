package parameters_test

import (
	"fmt"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/parameters"
)

func TestFromStartup(t *testing.T) {
	for options, want := range map[string]string{
		"":                            "[{timezone UTC}]",
		"-c TimeZone=CET":             "[{timezone UTC}]",
		`-ca=1\ 2 --Work-Mem=5MB`:     "[{a 1 2} {timezone UTC} {work_mem 5MB}]",
		"-c shardproxy.read=replica":  "[{timezone UTC}]",
		"-c shardproxy.read=never":    "22023",
		"-c shardproxy.snapshot=none": "22023",
		"-c shardproxy.epoch=9":       "42501",
		"-c work_mem":                 "42601",
		"-x":                          "22023",
	} {
		set, _, err := parameters.FromStartup(map[string]string{"user": "app", "TimeZone": "UTC", "options": options})
		got := branchtest.Code(err)
		if err == nil {
			got = fmt.Sprint(set.All())
		}
		branchtest.Expect(t, "FromStartup("+options+")", got, want)
	}
}

func TestModes(t *testing.T) {
	s := branchtest.NewSession(t, branchtest.Unconnected(t, cluster.Live{}))
	s.Params.Apply(backend.NoSettings.With("default_transaction_isolation", "serializable").With("default_transaction_read_only", "on"))
	for begin, want := range map[string]string{
		"BEGIN": "{SERIALIZABLE true}",
		"BEGIN /* READ WRITE */ ISOLATION LEVEL READ UNCOMMITTED": "{READ COMMITTED true}",
		"begin isolation level repeatable read read write":        "{REPEATABLE READ false}",
	} {
		s.Control(begin)
		branchtest.Expect(t, "Modes after "+begin, fmt.Sprint(s.Params.Modes()), want)
		s.Control("ROLLBACK")
	}
}

func TestSetLocalEndsWithTheTransaction(t *testing.T) {
	s := branchtest.NewSession(t, branchtest.Unconnected(t, cluster.Live{}))
	s.Control("BEGIN")
	s.Params.SetLocal("Client_Encoding", "LATIN1")
	branchtest.Expect(t, "ClientEncoding", s.Params.ClientEncoding(), "LATIN1")
	branchtest.Expect(t, "Foreign", s.Params.Foreign, true)
	branchtest.Expect(t, "settings of the session", len(s.Params.Settings.All()), 0)
	s.Control("COMMIT")
	branchtest.Expect(t, "Foreign after COMMIT", s.Params.Foreign, false)
}

func TestRebind(t *testing.T) {
	s := branchtest.NewSession(t, branchtest.Unconnected(t, cluster.Live{}))
	s.Params.BindTo(5, "shardproxy.shard", "s2")
	branchtest.Expect(t, "Rebind(s2)", s.Params.Rebind(s.Stmt.Snap), "")
	branchtest.Expect(t, "Bound", s.Params.Bound, 1)
	s.Params.BindTo(5, "shardproxy.shard", "removed")
	branchtest.Expect(t, "Rebind(removed)", s.Params.Rebind(s.Stmt.Snap), "removed")
}
