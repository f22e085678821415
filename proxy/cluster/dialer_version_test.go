package cluster

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/topology/inspect"
)

func TestLogNamesNewerServerOnce(t *testing.T) {
	var log strings.Builder
	d := &Dialer{log: slog.New(slog.NewTextHandler(&log, nil))}
	newer := fmt.Sprint(inspect.NewestMajor+1, "beta1")
	for _, version := range []string{"15.18 (Debian 15.18-0)", fmt.Sprint(inspect.NewestMajor, ".1"), newer, newer} {
		d.noteVersion(backend.Key{Address: "shard:5432"}, version)
	}
	if got := log.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "node=shard:5432 version="+newer) {
		t.Errorf("the log has %q, want one line that names version %s", got, newer)
	}
}
