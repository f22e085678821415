package harness

import (
	"os"
	"path/filepath"
	"testing"
)

// Release returns a folder with shardproxy and shardctl of a commit of this repository. They are built once, so the first call needs a clone with its history.
func Release(t *testing.T, commit string) string {
	t.Helper()
	return Environment(t, "release", commit, func(dir string) {
		root, err := moduleRoot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		source := t.TempDir()
		archive := filepath.Join(source, "source.tar")
		Command(t, InstallPatience, root, nil, "git", "archive", "--output", archive, commit)
		Command(t, InstallPatience, source, nil, "tar", "-xf", archive)
		Command(t, InstallPatience, source, nil, "go", "build", "-o", dir+string(os.PathSeparator), "./cmd/shardproxy", "./cmd/shardctl")
	})
}
