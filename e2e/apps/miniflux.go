package apps

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"shardproxy/e2e/harness"
)

// InstallMiniflux builds the feed reader Miniflux once, and returns the folder with its programs "miniflux" and "suite", the tests of its API.
func InstallMiniflux(ctx context.Context) (string, error) {
	const version = "v2.3.5"
	return harness.Install("miniflux", version, func(dir string) error {
		for _, args := range []string{
			"mod init apps", "get miniflux.app/v2@" + version, "build -o miniflux miniflux.app/v2", "test -c -o suite miniflux.app/v2/internal/api",
		} {
			if _, err := harness.Run(ctx, harness.InstallPatience, dir, nil, "go", strings.Fields(args)...); err != nil {
				return fmt.Errorf("go %s: %w", args, err)
			}
		}
		return nil
	})
}

// StartMiniflux starts the server in dir, which creates its tables and the user "admin" with the password "test123". env has further settings.
func StartMiniflux(ctx context.Context, dir, dsn string, env ...string) (*harness.Application, error) {
	return harness.StartApplication(ctx, func(host, port string) []string {
		return append([]string{
			"DATABASE_URL=" + dsn, "LISTEN_ADDR=" + host + ":" + port, "BASE_URL=http://" + host + ":" + port, "RUN_MIGRATIONS=1", "LOG_LEVEL=warning",
			"CREATE_ADMIN=1", "ADMIN_USERNAME=admin", "ADMIN_PASSWORD=test123", "DISABLE_SCHEDULER_SERVICE=1", "FETCHER_ALLOW_PRIVATE_NETWORKS=1",
		}, env...)
	}, filepath.Join(dir, "miniflux"))
}

// FeedSite is a web site with an icon and feeds. /feed.xml is a podcast that never changes. /blogs/NAME and /podcasts/NAME show their five latest
// items, and have a new one at every second request.
func FeedSite() http.Handler {
	var mu sync.Mutex
	requests := map[string]int{} // by path
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path := r.URL.Path; {
		case path == "/":
			fmt.Fprint(w, `<html><head><link rel="alternate" type="application/rss+xml" title="Releases" href="/feed.xml">`+
				`<link rel="icon" href="/icon.gif"></head></html>`)
		case path == "/feed.xml":
			w.Header().Set("Content-Type", "application/rss+xml")
			writeFeed(w, "http://"+r.Host, 0, 12, true)
		case strings.HasPrefix(path, "/blogs/"), strings.HasPrefix(path, "/podcasts/"):
			mu.Lock()
			requests[path]++
			first := requests[path] / 2
			mu.Unlock()
			version := fmt.Sprintf(`"%d"`, first)
			w.Header().Set("ETag", version)
			if r.Header.Get("If-None-Match") == version {
				w.WriteHeader(http.StatusNotModified)
				return
			}
			w.Header().Set("Content-Type", "application/rss+xml")
			writeFeed(w, "http://"+r.Host, first, first+5, strings.HasPrefix(path, "/podcasts/"))
		case path == "/icon.gif":
			w.Header().Set("Content-Type", "image/gif")
			fmt.Fprint(w,
				"GIF89a\x01\x00\x01\x00\x80\x00\x00\x00\x00\x00\xff\xff\xff!\xf9\x04\x01\x00\x00\x00\x00,\x00\x00\x00\x00\x01\x00\x01\x00\x00\x02\x01D\x00;")
		default:
			fmt.Fprint(w, `<html><body><article><p>All that has changed in this release, at length.</p></article></body></html>`)
		}
	})
}

// writeFeed writes the items from first to before end.
func writeFeed(w io.Writer, site string, first, end int, enclosures bool) {
	fmt.Fprintf(w, `<rss version="2.0"><channel><title>Releases</title><link>%s/</link>`, site)
	for n := first; n < end; n++ {
		fmt.Fprintf(w, `<item><title>Release 2.0.%d</title><link>%s/%[1]d</link><guid>%[1]d</guid><pubDate>%[3]s</pubDate><description>Changes</description>`,
			n, site, time.Date(2026, 1, 1+n, 0, 0, 0, 0, time.UTC).Format(time.RFC1123Z))
		if enclosures {
			fmt.Fprintf(w, `<enclosure url="%s/%d.mp3" length="9" type="audio/mpeg"/>`, site, n)
		}
		fmt.Fprint(w, `</item>`)
	}
	fmt.Fprint(w, `</channel></rss>`)
}
