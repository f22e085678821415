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
	"time"

	"shardproxy/bench/usage"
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
	for _, args := range []string{"-apps music,miniflux,social -users 4 -requests 25 -rounds 1 -top 3", "-flat"} {
		if err := run(t.Context(), &out, append(strings.Fields(args), "-shards", "2", "-docs", dir)); err != nil {
			t.Fatal(err)
		}
	}
	const figures = ` \| 2 \| 8 \| 200 \| [1-9]\d* \| \*\*[\d.]+\*\* \| [\d.]+ × \| [\d.]+ × \| [1-9][\d.]+; [1-9][\d.]+ \| [\d.]+ \|`
	const count = ` on 2 shards. Statements of one PostgreSQL: `
	for text, wants := range map[string][]string{
		harness.ReadFile(t, page): {"music" + figures, "Miniflux" + figures, "social" + figures, "read by `user_id` \\| 1; 1 \\|"},
		out.String():              {"music" + count + `\d{3};`, "Miniflux" + count + `\d{3,4};`, "social" + count + `40\d;`},
	} {
		for _, want := range wants {
			if !regexp.MustCompile(want).MatchString(text) {
				t.Errorf("the text does not match %q:\n%s", want, text)
			}
		}
	}
	if want := "| 200 | 200 | SELECT id, email, name FROM users WHERE id = $1 |"; !strings.Contains(out.String(), want) {
		t.Errorf("the most frequent statements lack %q:\n%s", want, &out)
	}
	if points := strings.Count(harness.ReadFile(t, filepath.Join(dir, "gain.svg")), "<circle"); points != 3+2 {
		t.Errorf("the plot has %d points, want one for each application and two for the ideal", points)
	}
}

func TestGainTable(t *testing.T) {
	const ms = time.Millisecond
	r := result{
		application: "shop", shards: 2, users: 4,
		plain:   cost{usage.Spent{Shards: []time.Duration{100 * ms}}, 50, 3},
		cluster: cost{usage.Spent{Proxy: 30 * ms, Catalog: 10 * ms, Shards: []time.Duration{20 * ms, 40 * ms}}, 50, 4.5},
		before:  round{plain: load{statements: 9}, cluster: []load{{statements: 6}, {statements: 5}}},
	}
	want := "| shop | 2 | 4 | 50 | 2000 | **2.5** | 0.7 × | 0.3 × | 4.5; 3.0 | 1.5 |\n"
	if got := gainTable([]result{r}); !strings.HasSuffix(got, want) {
		t.Errorf("gainTable =\n%swant the row\n%s", got, want)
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
	for _, args := range []string{"-shards 4,x", "-shards 1", "-apps nothing", "-users 0", "-requests 0", "-rounds 0", "-top -1"} {
		if err := run(t.Context(), io.Discard, strings.Fields(args)); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
