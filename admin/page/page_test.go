package page

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// hostile would add an element, an attribute and a request if the page took it for HTML.
const hostile = `"'></title></code><img id=injected src=/injected><script>document.title='injected'</script>`

// testPage returns a page for the password "right". Each table has one row, with hostile in each column for text.
// The epoch counts the pages that were made.
func testPage(reach Reach) *Page {
	var epoch atomic.Int64
	return New(Config{
		Reach: reach, Log: slog.New(slog.DiscardHandler),
		History: func() []Series { return []Series{{Title: "idle", Values: []float64{0, 0}}} },
		Examination: func() Examination {
			return Examination{Findings: Table{Columns: []string{"status", "detail"}, Rows: [][]any{{"error", hostile}}}}
		},
		LogIn: func(_ context.Context, l Login) error {
			if l.Password != "right" {
				return errors.New("wrong password")
			}
			return nil
		},
		Ask: func(_ context.Context, _, command string) (Table, error) {
			t := Table{Columns: strings.Fields(`epoch version cluster shard state share start percent table key effect command statement reason hint
				kind id source target phase error host database trouble node user`)}
			row := make([]any, len(t.Columns))
			for i := range row {
				row[i] = hostile
			}
			if command == "SHOW EPOCH" {
				row[0] = epoch.Add(1)
			}
			t.Rows = [][]any{row}
			return t, nil
		},
	})
}

// request returns a request of a browser on the proxy's host.
func request(password string) *http.Request {
	r := httptest.NewRequestWithContext(context.Background(), http.MethodGet, "http://localhost:9932/", nil)
	r.RemoteAddr = "127.0.0.1:4711"
	if password != "" {
		r.SetBasicAuth("ann", password)
	}
	return r
}

func answer(p *Page, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	p.ServeHTTP(w, r)
	return w
}

func TestReach(t *testing.T) {
	const remote = "192.0.2.1:4711"
	for name, c := range map[string]struct {
		change func(r *http.Request)
		least  int // index of the first reach that lets it in
	}{
		"localhost":       {func(*http.Request) {}, 1},
		"IPv6":            {func(r *http.Request) { r.Host, r.RemoteAddr = "[::1]:9932", "[::1]:4711" }, 1},
		"remote with TLS": {func(r *http.Request) { r.RemoteAddr, r.TLS = remote, &tls.ConnectionState{} }, 2},
		"remote":          {func(r *http.Request) { r.RemoteAddr = remote }, 3},
		"a foreign name":  {func(r *http.Request) { r.Host = "localhost.example.com" }, 3},
		"forwarded":       {func(r *http.Request) { r.Header.Set("X-Forwarded-For", "192.0.2.1") }, 3},
	} {
		for i, reach := range []Reach{Off, Loopback, OverTLS, Anywhere} {
			r, want := request("right"), http.StatusOK
			if c.change(r); i < c.least {
				want = http.StatusForbidden
			}
			if got := answer(testPage(reach), r).Code; got != want {
				t.Errorf("%s with the reach %s: status %d, want %d", name, reach, got, want)
			}
		}
	}
}

func TestLogin(t *testing.T) {
	p := testPage(Loopback)
	for range 2 * guessesAtOnce { // neither of these is a guess
		if w := answer(p, request("")); w.Code != http.StatusUnauthorized || w.Header().Get("WWW-Authenticate") == "" {
			t.Fatalf("without a password: status %d, headers %v, want 401 with a challenge", w.Code, w.Header())
		}
		if got := answer(p, request("right")).Code; got != http.StatusOK {
			t.Fatalf("right password: status %d, want 200", got)
		}
	}
	if got := answer(p, request("wrong")).Code; got != http.StatusUnauthorized {
		t.Errorf("wrong password: status %d, want 401", got)
	}
	for p.guesses.take(netip.MustParseAddr("127.0.0.1"), time.Now().Add(time.Hour)) { // so that none comes back during the test
	}
	if got := answer(p, request("right")).Code; got != http.StatusTooManyRequests {
		t.Errorf("right password without a guess left: status %d, want 429", got)
	}
}

func TestOnlyThePageStartsTheDoctor(t *testing.T) {
	for _, c := range []struct {
		password, origin string
		want             int
	}{
		{"right", "http://localhost:9932", http.StatusSeeOther},
		{"wrong", "http://localhost:9932", http.StatusUnauthorized},
		{"right", "http://localhost:8080", http.StatusForbidden},
	} {
		p, r, started := testPage(Loopback), request(c.password), false
		p.cfg.Examine, r.Method = func() { started = true }, http.MethodPost
		r.Header.Set("Origin", c.origin)
		if got := answer(p, r).Code; got != c.want || started != (got == http.StatusSeeOther) {
			t.Errorf("%s password from %s: status %d, started %v, want %d", c.password, c.origin, got, started, c.want)
		}
	}
}

func TestChartEndsAtTheRightEdge(t *testing.T) {
	got := charts([]Series{{Title: "rate", Values: []float64{2000, 500}}})[0]
	if want := (chart{"rate", "500", "2,000", "96.7,0 98.3,0 98.3,75 100.0,75 "}); got != want {
		t.Errorf("chart = %q, want %q", got, want)
	}
}

func TestGuesses(t *testing.T) {
	var g guesses
	now := time.Now()
	for i := range guessesAtOnce + 1 {
		if got := g.take(netip.MustParseAddr(fmt.Sprintf("2001:db8::%d", i)), now); got != (i < guessesAtOnce) {
			t.Errorf("guess %d of one network = %v, want only %d", i+1, got, guessesAtOnce)
		}
	}
	if again := netip.MustParseAddr("2001:db8::1"); !g.take(again, now.Add(guessEvery)) || g.take(again, now.Add(guessEvery)) {
		t.Errorf("after %v the network does not have exactly one guess", guessEvery)
	}
	for i := range guessersMax + 10 {
		g.take(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), now)
	}
	if len(g.clear) != guessersMax || !g.take(netip.MustParseAddr("192.0.2.1"), now.Add(time.Hour)) || len(g.clear) != 1 {
		t.Errorf("%d addresses are remembered, want at most %d, and only the new one after an hour", len(g.clear), guessersMax)
	}
}

func TestNamesStayText(t *testing.T) {
	r := request("right")
	r.SetBasicAuth(hostile, "right")
	r.URL.RawQuery = url.Values{"shard": {hostile}}.Encode()
	w := answer(testPage(Loopback), r)
	body := w.Body.String()
	if strings.Contains(body, "<img id") || strings.Contains(body, "<script>") || !strings.Contains(body, ">"+html.EscapeString(hostile)+"</button>") {
		t.Errorf("the page has a name as HTML, or not at all:\n%s", body)
	}
	if got := w.Header().Get("Content-Security-Policy"); !strings.HasPrefix(got, "default-src 'none'") || strings.Contains(got, "unsafe") {
		t.Errorf("Content-Security-Policy = %q, want one that allows only the page's files", got)
	}
}

// TestInChromium lets a browser log in, load the files under the policy, and refresh the page by its script.
func TestInChromium(t *testing.T) {
	chromium, err := exec.LookPath("chromium")
	if err != nil {
		t.Skip("chromium is not on PATH: scripts/setup.sh chromium installs it")
	}
	server := httptest.NewServer(testPage(Loopback))
	defer server.Close()
	profile, err := os.MkdirTemp("", "chromium") // not t.TempDir, which fails if a last process of the browser still writes there
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(profile)
	args := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync",
		"--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir=" + profile,
		"--enable-logging=stderr", "--virtual-time-budget=10000", "--dump-dom",
	}
	if os.Geteuid() == 0 {
		args = append(args, "--no-sandbox") // Chromium does not start as root otherwise
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var log strings.Builder
	cmd := exec.CommandContext(ctx, chromium, append(args, "http://ann:right@"+server.Listener.Addr().String()+"/")...)
	cmd.Stderr = &log
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("chromium: %v\n%s", err, &log)
	}
	dom := string(out)
	for _, want := range []string{`<p id="state">live · `, `<circle class="arc c0"`, "&lt;img id=injected", "shardctl explain "} {
		if !strings.Contains(dom, want) {
			t.Errorf("the document lacks %q", want)
		}
	}
	if strings.Contains(dom, "epoch 1<") {
		t.Error("the document has the figures of the first request, want those of a refresh")
	}
	if strings.Contains(dom, `id="injected"`) || strings.Contains(dom, "<title>injected") {
		t.Error("a name has become HTML")
	}
	if strings.Contains(log.String(), ":CONSOLE") { // errors of the script, and what the policy has refused
		t.Errorf("the browser's console is not empty:\n%s", &log)
	}
	if t.Failed() {
		t.Log(dom)
	}
}
