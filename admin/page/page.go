package page

import (
	"bytes"
	"context"
	"crypto/tls"
	"embed"
	"html/template"
	"log/slog"
	"net/http"
	"net/netip"
	"time"
)

//go:embed page.html static
var files embed.FS

const (
	policy = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
	askTimeout = 2 * time.Second // a catalog that does not answer must not keep the other tables from the operator
	viewsMax   = 2               // pages that are made at the same time; more wait, so that viewers leave CPU to clients
)

// Login has the credentials and the address of a browser.
type Login struct {
	User, Password string
	From           netip.AddrPort
	TLS            *tls.ConnectionState // nil: plain text
}

// Config is the configuration of a Page.
type Config struct {
	Reach Reach
	// LogIn returns an error unless the user may use the console. The error is for the log.
	LogIn func(ctx context.Context, l Login) error
	// Ask runs a command of the console that changes nothing.
	Ask func(ctx context.Context, user, command string) (Table, error)
	// History returns the rates of the last Minutes.
	History func() []Series
	// Examination returns what the doctor found last, and asks no shard.
	Examination func() Examination
	// Examine starts the doctor unless it is at work, and does not wait.
	Examine func()
	Log     *slog.Logger
}

// Page serves the page at / and its files under /static/.
type Page struct {
	cfg      Config
	template *template.Template
	mux      *http.ServeMux
	guesses  guesses
	views    chan struct{} // has an element for each page that is being made
}

// New returns a Page.
func New(cfg Config) *Page {
	p := &Page{cfg: cfg, template: template.Must(template.ParseFS(files, "page.html")), mux: http.NewServeMux(), views: make(chan struct{}, viewsMax)}
	p.mux.HandleFunc("GET /{$}", p.show)
	p.mux.Handle("POST /{$}", http.NewCrossOriginProtection().Handler(http.HandlerFunc(p.examine)))
	p.mux.Handle("GET /static/{file}", http.FileServerFS(files))
	return p
}

func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin") // with no-referrer, a form has no Origin to check
	h.Set("Cache-Control", "no-store")
	if refusal := p.cfg.Reach.refusal(r); refusal != "" {
		http.Error(w, refusal, http.StatusForbidden)
		return
	}
	p.mux.ServeHTTP(w, r)
}

func (p *Page) show(w http.ResponseWriter, r *http.Request) {
	user, ok := p.admit(w, r)
	if !ok {
		return
	}
	html, err := p.render(r.Context(), user, r.URL.Query().Get("shard"))
	if err != nil {
		if r.Context().Err() == nil {
			p.cfg.Log.Error("the web page could not be made", "error", err)
		}
		http.Error(w, "The page could not be made; the log says why.", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = w.Write(html) // fails only if the browser has gone
}

func (p *Page) render(ctx context.Context, user, filter string) ([]byte, error) {
	select {
	case p.views <- struct{}{}:
		defer func() { <-p.views }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	ask := func(command string) Table {
		ctx, cancel := context.WithTimeout(ctx, askTimeout)
		defer cancel()
		t, err := p.cfg.Ask(ctx, user, command)
		t.command, t.err = command, err
		return t
	}
	var b bytes.Buffer
	err := p.template.Execute(&b, newView(ask, p.cfg.History(), p.cfg.Examination(), user, filter))
	return b.Bytes(), err
}
