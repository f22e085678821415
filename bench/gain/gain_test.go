package main

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// TestGain runs all applications on a small cluster, and looks at what the program writes.
func TestGain(t *testing.T) {
	harness.Need(t, "node", "npm")
	dir := t.TempDir()
	page := filepath.Join(dir, "figures.md")
	if err := os.WriteFile(page, []byte(gainBegin+"\n"+figuresEnd+"\n"+flatBegin+"\n"+figuresEnd+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	for _, args := range []string{"-apps music,miniflux,social -users 4 -requests 25 -top 3", "-flat"} {
		if err := run(t.Context(), &out, append(strings.Fields(args), "-shards", "2", "-docs", dir)); err != nil {
			t.Fatal(err)
		}
	}
	text := harness.ReadFile(t, page)
	for _, want := range []string{
		`music \| 2 \| 8 \| 200 \| \d{3} \|`, `Miniflux \| 2 \| 8 \| 200 \| \d{3,4} \|`, `social \| 2 \| 8 \| 200 \| 40\d \|`, "read by `user_id` \\| 1; 1 \\|",
	} {
		if !regexp.MustCompile(want).MatchString(text) {
			t.Errorf("the page does not match %q:\n%s", want, text)
		}
	}
	if want := "| 200 | 200 | SELECT id, email, name FROM users WHERE id = $1 |"; !strings.Contains(out.String(), want) {
		t.Errorf("the most frequent statements lack %q:\n%s", want, &out)
	}
	if points := strings.Count(harness.ReadFile(t, filepath.Join(dir, "gain.svg")), "<circle"); points != 3+2 {
		t.Errorf("the plot has %d points, want one for each application and two for the ideal", points)
	}
}

func TestMixesAddUp(t *testing.T) {
	for _, w := range []workload{&music{}, &miniflux{}, &social{}, &gitea{}, &oscar{}, &wger{}, &todo{}, &iHateMoney{}, &atuin{}, &postGraphile{}} {
		sum := 0
		for _, r := range w.mix() {
			sum += r.percent
		}
		if sum != 100 {
			t.Errorf("the mix of %T has %d percent, want 100", w, sum)
		}
	}
}

func TestFailedRequestEndsTheRun(t *testing.T) {
	refused := errors.New("refused")
	mix := []request{{"fail", 100, func(context.Context, user) error { return refused }}}
	if err := everyday(mix, 1).run(t.Context(), newUsers(2)); !errors.Is(err, refused) {
		t.Errorf("the run ended with %v, want %v", err, refused)
	}
}

func TestBadFlags(t *testing.T) {
	for _, args := range []string{"-shards 4,x", "-shards 1", "-apps nothing", "-users 0", "-requests 0", "-top -1"} {
		if err := run(t.Context(), io.Discard, strings.Fields(args)); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
