package testbed

import (
	"context"
	"flag"
	"os/exec"
	"path/filepath"

	"shardproxy/e2e/harness"
)

// Programs has the flags that choose the builds of shardproxy for a run.
type Programs struct{ binary, oldDir string }

// Program is one build of shardproxy. Tables add Suffix to the names of its figures.
type Program struct{ Path, Suffix string }

// AddFlags defines -binary and -old.
func (p *Programs) AddFlags(flags *flag.FlagSet) {
	flags.StringVar(&p.binary, "binary", "", "the program shardproxy; without it, it is built")
	flags.StringVar(&p.oldDir, "old", "", "folder with an older shardproxy, which is measured too")
}

// Build returns the present program, and then the older one, if any. Without -binary, it compiles the present one into dir.
func (p *Programs) Build(ctx context.Context, dir string) (all []Program, err error) {
	all = []Program{{Path: p.binary}}
	if p.oldDir != "" {
		old, err := exec.LookPath(p.oldDir + string(filepath.Separator) + "shardproxy") // Join would drop a leading dot
		if err != nil {
			return nil, err
		}
		all = append(all, Program{old, ", older build"})
	}
	if p.binary == "" {
		all[0].Path, err = harness.Build(ctx, dir)
	}
	return all, err
}
