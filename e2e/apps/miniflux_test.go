package apps

import (
	"net/http/httptest"
	"path/filepath"
	"regexp"
	"testing"

	"shardproxy/e2e/harness"
)

// TestMiniflux runs a feed reader in Go, with lib/pq, and what the suite of its API says of feeds and their entries.
func TestMiniflux(t *testing.T) {
	dir, err := InstallMiniflux(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	feeds := httptest.NewServer(FeedSite())
	defer feeds.Close()
	site := feeds.URL
	compare(t, func(t *testing.T, dsn string) string {
		server, err := StartMiniflux(t.Context(), dir, dsn)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if t.Failed() {
				t.Log(server.Log())
			}
			stop(t, server)
		}()
		out, _ := harness.Output(t, patience, dir, []string{
			"TEST_MINIFLUX_BASE_URL=" + server.URL, "TEST_MINIFLUX_ADMIN_USERNAME=admin", "TEST_MINIFLUX_ADMIN_PASSWORD=test123",
			"TEST_MINIFLUX_WEBSITE_URL=" + site + "/", "TEST_MINIFLUX_FEED_URL=" + site + "/feed.xml",
			"TEST_MINIFLUX_FEED_TITLE=Releases", "TEST_MINIFLUX_SUBSCRIPTION_TITLE=Releases",
		}, filepath.Join(dir, "suite"), "-test.v", "-test.run=Entr|Icon|Counters") // others mostly hash passwords, and one reads a feed from the internet
		return results(t, out, regexp.MustCompile(`(?m)^--- (PASS|FAIL|SKIP): \w+`), 20)
	})
}
