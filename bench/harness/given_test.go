package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func TestGivenRefused(t *testing.T) {
	ended := exec.CommandContext(t.Context(), "true")
	if err := ended.Run(); err != nil {
		t.Fatal(err)
	}
	ids := strings.NewReplacer("SELF", strconv.Itoa(os.Getpid()), "ENDED", strconv.Itoa(ended.Process.Pid))
	for args, want := range map[string]string{
		"-port 1 -target a":                                             "want name=host:port,pid",
		"-port 1 -target a=127.0.0.1:1":                                 "want name=host:port,pid",
		"-port 1 -target =127.0.0.1:1,SELF":                             "want name=host:port,pid",
		"-port 1 -target a=127.0.0.1,SELF":                              "missing port",
		"-port 1 -target a=127.0.0.1:70000,SELF":                        "a port from 1 to 65535",
		"-port 1 -target a=:1,SELF":                                     "needs a host",
		"-port 1 -target a=127.0.0.1:1,0":                               "is no process id",
		"-port 1 -target a=127.0.0.1:1,pgcat":                           "is no process id",
		"-port 1 -target a=127.0.0.1:1,ENDED":                           "there is no process",
		"-port 1 -targets plain -target relay=127.0.0.1:1,SELF":         "another target has the name",
		"-port 1 -target a=127.0.0.1:1,SELF -target a=127.0.0.1:2,SELF": "another target has the name",
		"-port 1 -replicas 1 -target a=127.0.0.1:1,SELF":                "leave out -target",
		"-target a=127.0.0.1:1,SELF":                                    "needs -port",
		"-port 70000":                                                   "from 0 to 65535",
	} {
		if _, err := parseOptions(strings.Fields(ids.Replace(args))); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("parseOptions(%s) = %v, want an error with %q", args, err, want)
		}
	}
}

// A relay that the test has started is measured by its id and by a pid file, and still runs afterwards.
// The id of a process that does not do the work is an error.
func TestRunGiven(t *testing.T) {
	if testing.Short() {
		t.Skip("starts PostgreSQL")
	}
	dir := tempFolder(t)
	binary, out, pidFile := filepath.Join(dir, "relay"), filepath.Join(dir, "results.json"), filepath.Join(dir, "relay.pid")
	if text, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, "shardproxy/bench/relay").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	start := func(argv ...string) *process {
		p, err := startProcess(filepath.Base(argv[0]), dir, nil, argv...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.stop)
		return p
	}
	address := func() (string, int) {
		port, err := freePort(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("127.0.0.1:%d", port), port
	}
	listen, _ := address()
	server, serverPort := address()
	relay, sleeper := start(binary, "-listen", listen, "-backend", server), start("sleep", "600")
	if err := os.WriteFile(pidFile, fmt.Appendln(nil, relay.id), 0o644); err != nil {
		t.Fatal(err)
	}
	opts, err := parseOptions([]string{
		"-targets", "", "-port", strconv.Itoa(serverPort), "-modes", "simple", "-clients", "2", "-seconds", "0.2",
		"-target", fmt.Sprintf("shardproxy-old=%s,%d", listen, relay.id),
		"-target", fmt.Sprintf("by-file=%s,%s", listen, pidFile),
		"-target", fmt.Sprintf("asleep=%s,%d", listen, sleeper.id),
		"-rounds", "1", "-scale", "1", "-idle", "", "-large", "5", "-quiet", "0s", "-out", out,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := run(t.Context(), opts); err == nil || strings.Count(err.Error(), fmt.Sprintf("process %d used next to no CPU", sleeper.id)) != 2 {
		t.Fatalf("run = %v, want errors for the point reads and the large result of the sleeping process", err)
	}
	text, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	var r report
	if err := json.Unmarshal(text, &r); err != nil {
		t.Fatal(err)
	}
	if len(r.Reads) != 2 || len(r.Large) != 2 {
		t.Fatalf("got %d cells and %d large results, want 2 of each:\n%s", len(r.Reads), len(r.Large), text)
	}
	for _, c := range r.Reads {
		if c.TPS <= 0 || c.CPU <= 0 || c.RSS <= 0 || c.Failed != 0 {
			t.Errorf("cell %+v, want TPS, CPU and RSS, and no failure", c)
		}
	}
	select {
	case <-relay.exited:
		t.Errorf("the harness ended the given proxy: %v", relay.failure())
	default:
	}
}
