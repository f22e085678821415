package admin

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// Limits of the HTTP server. They are small, because only internal monitors use it.
const (
	httpReadTimeout  = 5 * time.Second
	httpWriteTimeout = time.Minute // enough for a profile of 30 s
	httpIdleTimeout  = 2 * time.Minute
	httpHeaderMax    = 16 << 10 // bytes
	httpScrapesMax   = 4        // scrapes at the same time; one more gets 503
	httpCloseTimeout = 2 * time.Second
)

// HTTPConfig says what is served over HTTP. Only the page has a login.
type HTTPConfig struct {
	Address string // host:port that Run listens on
	Pprof   bool   // profiles under /debug/pprof/
	Metrics prometheus.Gatherer
	Details prometheus.Gatherer // for /metrics?detail=all; nil: Metrics
	// NotReady returns the reasons why no new client should be sent to this proxy, such as starting or draining. No
	// reason means ready.
	NotReady func() []string
	Notes    func() []string    // returns further lines for /readyz; may be nil
	Page     http.Handler       // the web page, for / and /static/; may be nil
	TLS      func() *tls.Config // for clients that begin with TLS; may be nil, or return nil
	Log      *slog.Logger
}

// HTTP serves /metrics, /healthz, /readyz and the web page.
type HTTP struct {
	cfg     HTTPConfig
	handler http.Handler
}

// NewHTTP returns an HTTP that does not listen yet.
func NewHTTP(cfg HTTPConfig) *HTTP {
	h := &HTTP{cfg: cfg}
	mux := http.NewServeMux()
	options := promhttp.HandlerOpts{
		ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelError), MaxRequestsInFlight: httpScrapesMax,
		ErrorHandling: promhttp.ContinueOnError, // one bad value does not hide all others
	}
	metrics := promhttp.HandlerFor(cfg.Metrics, options)
	details := metrics
	if cfg.Details != nil {
		details = promhttp.HandlerFor(cfg.Details, options)
	}
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("detail") == "all" {
			details.ServeHTTP(w, r)
			return
		}
		metrics.ServeHTTP(w, r)
	})
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /readyz", h.ready)
	if cfg.Page != nil {
		mux.Handle("GET /{$}", cfg.Page)
		mux.Handle("POST /{$}", cfg.Page)
		mux.Handle("GET /static/", cfg.Page)
	}
	if cfg.Pprof {
		mux.HandleFunc("GET /debug/pprof/", pprof.Index)
		mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	}
	h.handler = mux
	return h
}

// Run listens on the address of the configuration, and serves until ctx ends.
func (h *HTTP) Run(ctx context.Context) error {
	listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", h.cfg.Address)
	if err != nil {
		return fmt.Errorf("metrics and health: %w", err)
	}
	return h.Serve(ctx, listener)
}

// Serve serves on listener until ctx ends. Then it closes listener and returns the error of ctx.
func (h *HTTP) Serve(ctx context.Context, listener net.Listener) error {
	server := &http.Server{
		Handler: h.handler, ReadTimeout: httpReadTimeout, WriteTimeout: httpWriteTimeout, IdleTimeout: httpIdleTimeout,
		MaxHeaderBytes: httpHeaderMax, ErrorLog: slog.NewLogLogger(h.cfg.Log.Handler(), slog.LevelDebug),
	}
	if h.cfg.TLS != nil {
		listener = acceptTLS(server, listener, h.cfg.TLS)
	}
	closed := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(closed)
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), httpCloseTimeout)
		defer cancel()
		if server.Shutdown(grace) != nil {
			_ = server.Close() // cuts off requests that did not end in time
		}
	})
	err := server.Serve(listener)
	if stop() { // ctx has not ended, so the server failed
		return fmt.Errorf("metrics and health: %w", errors.Join(err, server.Close()))
	}
	<-closed
	return ctx.Err()
}

func (h *HTTP) ready(w http.ResponseWriter, _ *http.Request) {
	if reasons := h.cfg.NotReady(); len(reasons) > 0 {
		answer(w, http.StatusServiceUnavailable, strings.Join(reasons, "\n"))
		return
	}
	text := "ready"
	if h.cfg.Notes != nil {
		text = strings.Join(append([]string{text}, h.cfg.Notes()...), "\n")
	}
	answer(w, http.StatusOK, text)
}

func answer(w http.ResponseWriter, status int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_, _ = fmt.Fprintln(w, text)
}
