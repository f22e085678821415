package apps

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"

	"shardproxy/e2e/harness"
)

// installNode copies the folder name of all to work, and links the packages that a command of npm installs from some of
// its files. The last of these says which versions.
func installNode(ctx context.Context, all fs.FS, name, work, command string, manifests ...string) error {
	files, err := fs.Sub(all, name)
	if err != nil {
		return err
	}
	if err := os.CopyFS(work, files); err != nil {
		return err
	}
	versions, err := fs.ReadFile(files, manifests[len(manifests)-1])
	if err != nil {
		return err
	}
	dir, err := harness.Install(name, string(versions), func(dir string) error {
		if _, err := harness.Run(ctx, harness.InstallPatience, work, nil, "cp", append(manifests, dir)...); err != nil {
			return err
		}
		_, err := harness.Run(ctx, harness.InstallPatience, dir, nil, "npm", command, "--ignore-scripts", "--no-audit", "--no-fund", "--silent")
		return err
	})
	if err != nil {
		return err
	}
	return os.Symlink(filepath.Join(dir, "node_modules"), filepath.Join(work, "node_modules"))
}
