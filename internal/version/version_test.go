package version

import (
	"regexp"
	"runtime/debug"
	"testing"
)

// TestText uses the expression by which Datadog's check of PgBouncer finds a version.
func TestText(t *testing.T) {
	if got := regexp.MustCompile(`\d+\.\d+\.\d+`).FindString(Text()); got != Number {
		t.Errorf("Text() = %q, in which a tool finds version %q, want %q", Text(), got, Number)
	}
}

func TestRecordedCommit(t *testing.T) {
	settings := []debug.BuildSetting{
		{Key: "vcs.time", Value: "2026-03-04T08:00:00Z"}, {Key: "vcs.revision", Value: "1a2b3c4d5e6f"}, {Key: "vcs.modified", Value: "true"},
	}
	for n, want := range []string{"", "", "20260304080000.1a2b3c4d", "20260304080000.1a2b3c4d.changed"} {
		if got := recordedCommit(settings[:n]); got != want {
			t.Errorf("recordedCommit(%v) = %q, want %q", settings[:n], got, want)
		}
	}
}
