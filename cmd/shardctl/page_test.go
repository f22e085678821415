package main

import (
	"context"
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"shardproxy/admin/page"
)

// TestCommandsOfThePage: shardctl knows each command and flag that the web page offers.
func TestCommandsOfThePage(t *testing.T) {
	table := page.Table{
		Columns: strings.Fields("shard id start statement role state phase paused"),
		Rows: [][]any{
			{"s1", "1", "00", "COMMIT", "primary", "active", "copying", nil},
			{"s2", "2", "40", "COMMIT", "replica", "draining", "soak", nil},
			{"s3", "3", "80", "COMMIT", "replica", "active", "copying", "yes"},
		},
	}
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil)
	r.SetBasicAuth("ann", "right")
	w := httptest.NewRecorder()
	page.New(page.Config{
		Reach: page.Anywhere, Log: slog.New(slog.DiscardHandler), LogIn: func(context.Context, page.Login) error { return nil },
		History: func() []page.Series { return nil }, Examination: func() page.Examination { return page.Examination{} },
		Ask: func(context.Context, string, string) (page.Table, error) { return table, nil },
	}).ServeHTTP(w, r)
	lines := regexp.MustCompile(`<code>shardctl ([^<]*)`).FindAllStringSubmatch(w.Body.String(), -1)
	if len(lines) == 0 {
		t.Fatalf("the page has no commands:\n%s", w.Body)
	}
	for _, line := range lines {
		cmd, args, err := newRootCommand().Find(strings.Fields(strings.ReplaceAll(html.UnescapeString(line[1]), " ID", " 1")))
		if err == nil {
			err = cmd.ParseFlags(args)
		}
		if err == nil {
			err = cmd.ValidateArgs(cmd.Flags().Args())
		}
		if err != nil {
			t.Errorf("shardctl %s: %v", line[1], err)
		}
	}
}
