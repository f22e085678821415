package apps

import (
	"context"
	"path/filepath"

	"shardproxy/e2e/harness"
)

// InstallGitea installs the forge Gitea from conda-forge once, and returns the folder with its programs "gitea" and "git". The error is exec.ErrNotFound
// if micromamba is needed and not in PATH.
func InstallGitea(ctx context.Context) (string, error) {
	const spec = "gitea=1.25.5"
	dir, err := harness.Install("gitea", spec, func(dir string) error {
		_, err := harness.Run(ctx, harness.InstallPatience, dir, nil, "micromamba", "create", "-y", "-q", "-p",
			filepath.Join(dir, "env"), "-c", "conda-forge", spec)
		return err
	})
	return filepath.Join(dir, "env", "bin"), err
}
