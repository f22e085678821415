package e2e

import (
	"net/url"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"shardproxy/e2e/harness"
)

// TestTutorial runs the commands of docs/start/tutorial.md, and compares the answers that the page shows. Only the ports differ.
func TestTutorial(t *testing.T) {
	needCluster(t)
	page := harness.ReadFile(t, "../docs/start/tutorial.md")
	dev := regexp.MustCompile(`bin/shardproxy dev --shards (\d+) (.*)`).FindStringSubmatch(page)
	if dev == nil {
		t.Fatal("the tutorial starts no cluster")
	}
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: number(t, dev[1]), Args: strings.Fields(dev[2])})
	ctl := &controller{t, buildShardctl(t).path, c.Proxies[0].Admin}
	spare, err := url.Parse(c.Spares[0].DSN)
	if err != nil {
		t.Fatal(err)
	}
	ran := 0
	for _, step := range regexp.MustCompile("(?s)```(sql)?\n(.*?)```|\n    bin/shardctl ([^#\n]*)([^\n]*)").FindAllStringSubmatch(page, -1) {
		switch language, block, command, comment := step[1], step[2], step[3], step[4]; {
		case command != "":
			out := ctl.ok(strings.Fields(strings.ReplaceAll(command, "PORT", spare.Port()))...)
			if _, want, _ := strings.Cut(strings.TrimSuffix(comment, `"`), `"`); !strings.Contains(out, want) {
				t.Errorf("shardctl %s prints\n%s\nwant %q", command, out, want)
			}
			ran++
		case language == "sql":
			if out := typeIntoPsql(t, c.DSN(), block); strings.Contains(out, "ERROR") || strings.Contains(out, "WARNING") {
				t.Fatalf("%s gives\n%s", block, out)
			}
		default:
			ran += wantTranscript(t, c.DSN(), block)
		}
	}
	if want := strings.Count(page, "bin/shardctl") + strings.Count(page, "app=>"); ran != want {
		t.Errorf("%d commands have run, want %d", ran, want)
	}
}

// wantTranscript runs each statement behind a prompt, and returns their number. The lines below a statement are its
// answer; a last line "…" stands for the rest.
func wantTranscript(t *testing.T, dsn, transcript string) int {
	t.Helper()
	oneLine := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	exchanges := strings.Split(transcript, "app=> ")[1:]
	for _, exchange := range exchanges {
		sql, shown, _ := strings.Cut(exchange, "\n")
		beginning, shortened := strings.CutSuffix(shown, "\n …\n")
		out := typeIntoPsql(t, dsn, sql)
		if got, want := oneLine(out), oneLine(beginning); got != want && !(shortened && strings.HasPrefix(got, want)) {
			t.Errorf("%s gives\n%s\nwant\n%s", sql, out, shown)
		}
	}
	return len(exchanges)
}

// typeIntoPsql returns the rows and the messages that psql prints.
func typeIntoPsql(t *testing.T, dsn, input string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), clientProgram(t, "psql"), "-XqAt", dsn)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("psql: %v\n%s", err, out)
	}
	return string(out)
}
