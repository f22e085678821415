package admin

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/admin/page"
	"shardproxy/operate/doctor"
)

// examiner runs the doctor for the console and the web page, and keeps the last findings.
type examiner struct {
	doctor   func(context.Context, doctor.Care) ([]doctor.Finding, error) // may be nil
	requests chan struct{}                                                // of the web page; has room for one
	running  atomic.Int32                                                 // calls of examine, and a request that is not finished

	mu   sync.Mutex // guards kept
	kept page.Examination
}

// run serves requests until ctx ends. An examination may take longer than a browser waits.
func (e *examiner) run(ctx context.Context, log *slog.Logger) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-e.requests:
			e.serve(ctx, log)
		}
	}
}

func (e *examiner) serve(ctx context.Context, log *slog.Logger) {
	defer e.running.Add(-1)
	defer func() { // a panic must not end the proxy
		if r := recover(); r != nil {
			log.Error("panic in the doctor", "panic", r, "stack", string(debug.Stack()))
		}
	}()
	_, _ = e.examine(ctx, doctor.Look) // examine keeps the findings or the error for the page
}

// request starts an examination, unless one is under way.
func (e *examiner) request() {
	if e.doctor != nil && e.running.CompareAndSwap(0, 1) {
		e.requests <- struct{}{}
	}
}

// examine returns a row for each finding.
func (e *examiner) examine(ctx context.Context, care doctor.Care) ([][]any, error) {
	e.running.Add(1)
	defer e.running.Add(-1)
	found, err := e.doctor(ctx, care)
	rows := make([][]any, len(found))
	for i, f := range found {
		rows[i] = []any{f.Check, orNull(f.Subject), f.Status.String(), f.Detail, orNull(f.Hint)}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case care != doctor.Look: // these findings are only for admins, and stats users see the page
	case err == nil:
		e.kept = page.Examination{Findings: page.Table{Columns: strings.Fields(doctorColumns), Rows: rows}, Ended: time.Now()}
	case !errors.Is(err, doctor.ErrBusy):
		e.kept.Failure = err
	}
	return rows, err
}

func (e *examiner) last() page.Examination {
	e.mu.Lock()
	defer e.mu.Unlock()
	x := e.kept
	x.Running = e.running.Load() > 0
	return x
}
