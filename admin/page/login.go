package page

import (
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Reach says which browsers get the page. The values are those of admin.page.
type Reach string

const (
	Off      Reach = "off"
	Loopback Reach = "loopback" // browsers on this host
	OverTLS  Reach = "tls"      // also others, over TLS
	Anywhere Reach = "any"      // also others in plain text, for a web server in front that does TLS
)

// refusal returns why a request is beyond the reach, or "". It is checked before a password is asked for.
func (reach Reach) refusal(r *http.Request) string {
	switch {
	case reach == Off:
		return "The web page is off: see admin.page in the configuration."
	case reach == Anywhere, reach == OverTLS && r.TLS != nil, isLocal(r):
		return ""
	case reach == OverTLS:
		return "From other hosts, the web page needs TLS: use https://."
	}
	return "The web page is only for browsers on the proxy's host, at localhost: see admin.page in the configuration."
}

// isLocal reports whether a request comes from this host and was meant for it. Another name in Host may be that of a
// foreign site which resolves to loopback, and a forwarded request comes from elsewhere.
func isLocal(r *http.Request) bool {
	from, _ := netip.ParseAddrPort(r.RemoteAddr)
	name := (&url.URL{Host: r.Host}).Hostname()
	to, _ := netip.ParseAddr(name)
	return from.Addr().IsLoopback() && (to.IsLoopback() || strings.EqualFold(name, "localhost")) &&
		r.Header.Get("Forwarded") == "" && r.Header.Get("X-Forwarded-For") == ""
}

// admit checks the password of a request, and answers the request if it is wrong. Each request has the password: there
// is no cookie, which a browser would also send to other ports of the host, and a user who was removed is out at once.
func (p *Page) admit(w http.ResponseWriter, r *http.Request) (user string, ok bool) {
	if user, password, given := r.BasicAuth(); given {
		from, _ := netip.ParseAddrPort(r.RemoteAddr)
		if !p.guesses.take(from.Addr(), time.Now()) {
			w.Header().Set("Retry-After", strconv.Itoa(int(guessEvery.Seconds())))
			http.Error(w, "Too many failed logins from this address. Try again in some seconds.", http.StatusTooManyRequests)
			return "", false
		}
		err := p.cfg.LogIn(r.Context(), Login{User: user, Password: password, From: from, TLS: r.TLS})
		if err == nil {
			p.guesses.giveBack(from.Addr())
			return user, true
		}
		p.cfg.Log.Info("login to the web page failed", "client", r.RemoteAddr, "error", err)
	}
	w.Header().Set("WWW-Authenticate", `Basic realm="shardproxy", charset="UTF-8"`)
	http.Error(w, "Log in as a user of admin.users or admin.stats_users. The proxy's log says why a login failed.", http.StatusUnauthorized)
	return "", false
}

const (
	guessesAtOnce = 10              // failed logins of an address before it has to wait
	guessEvery    = 6 * time.Second // after that, one login is allowed per period
	guessersMax   = 10_000          // the most addresses tracked; while the table is full, new addresses wait
)

// guesses limits the failed logins of each address. A login takes a guess before its password is checked, so that
// many at the same time do not get round the limit.
type guesses struct {
	mu    sync.Mutex
	clear map[netip.Prefix]time.Time // when an address has all of its guesses again
}

// guesser returns the prefix by which failed logins are counted. For IPv6 it is the /64, because one host can use all of its addresses.
func guesser(from netip.Addr) netip.Prefix {
	from = from.Unmap()
	prefix, _ := from.Prefix(min(from.BitLen(), 64))
	return prefix
}

func (g *guesses) take(from netip.Addr, now time.Time) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.clear == nil {
		g.clear = make(map[netip.Prefix]time.Time)
	}
	at, known := g.clear[guesser(from)]
	if !known && len(g.clear) >= guessersMax {
		maps.DeleteFunc(g.clear, func(_ netip.Prefix, at time.Time) bool { return at.Before(now) })
	}
	owed := max(at.Sub(now), 0) + guessEvery
	if owed > guessesAtOnce*guessEvery || !known && len(g.clear) >= guessersMax {
		return false
	}
	g.clear[guesser(from)] = now.Add(owed)
	return true
}

func (g *guesses) giveBack(from netip.Addr) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.clear[guesser(from)] = g.clear[guesser(from)].Add(-guessEvery)
}
