// Package version says which release of shardproxy a program is, and of which commit it was built.
package version

import (
	"runtime/debug"
	"strings"
)

// Number is the version of the release. Tools that know PgBouncer look for three numbers in the answer to SHOW VERSION.
const Number = "1.0.0"

// commit is what scripts/commit.sh prints. The Makefile gives it to the linker.
var commit string

// Text returns the number, and the time and the hash of the commit if they are known: 1.0.0+20260304080000.1a2b3c4d.
// Package managers sort these texts by age.
func Text() string {
	built := commit
	if info, ok := debug.ReadBuildInfo(); ok && built == "" {
		built = recordedCommit(info.Settings)
	}
	if built == "" {
		return Number
	}
	return Number + "+" + built
}

// recordedCommit returns the commit that a plain go build has recorded, in the form of scripts/commit.sh, or "".
func recordedCommit(settings []debug.BuildSetting) string {
	vcs := map[string]string{}
	for _, s := range settings {
		vcs[s.Key] = s.Value
	}
	const hashDigits = 8
	if len(vcs["vcs.revision"]) < hashDigits {
		return ""
	}
	text := strings.NewReplacer("-", "", ":", "", "T", "", "Z", "").Replace(vcs["vcs.time"]) + "." + vcs["vcs.revision"][:hashDigits]
	if vcs["vcs.modified"] == "true" {
		text += ".changed"
	}
	return text
}
