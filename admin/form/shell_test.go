package form

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestShardctl lets a shell read the line, with a function in place of shardctl that prints its arguments.
func TestShardctl(t *testing.T) {
	words := []string{"--key", "", "a b", "o'neil", `"$HOME" \n`, "$(echo x)`echo y`; echo z", "*", "~", "é", "two\nlines'7", "\x1b[2J\u202e\xff"}
	line := Shardctl(words...)
	if strings.ContainsAny(line, "\n\x1b\u202e") {
		t.Errorf("Shardctl = %q, want only characters that can be seen", line)
	}
	out, err := exec.CommandContext(t.Context(), "bash", "-c", `shardctl() { printf '%s\0' "$@"; }; `+line).Output()
	if got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00"); err != nil || !slices.Equal(got, words) {
		t.Errorf("bash reads %s as %q, %v, want %q", line, got, err, words)
	}
}
