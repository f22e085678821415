package e2e

import (
	"path/filepath"
	"testing"
)

// TestDifferentialPreparedAtOnce runs the corpus by simple queries, which the shards get as prepared statements from their first call.
func TestDifferentialPreparedAtOnce(t *testing.T) {
	console := connect(t, needCluster(t).Proxies[0].Admin)
	console.must(t, "SET pool.prepare_threshold = 1")
	defer console.must(t, "SET pool.prepare_threshold = 100")
	pattern := "corpus/*.sql"
	if testing.Short() {
		pattern = "corpus/[01][2389]_*.sql"
	}
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			d := &differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: (*session).simple}
			for _, e := range readCorpus(t, path) {
				if !d.compare(e) {
					return
				}
			}
		})
	}
}
