package apps

import (
	"context"
	"embed"
	"io/fs"
	"os"
	"path/filepath"

	"shardproxy/e2e/harness"
)

//go:embed music/*.js music/*.json music/src
var musicFiles embed.FS

// InstallMusic fills the empty folder work with the music application, its packages and its migrations. It needs node and npm.
func InstallMusic(ctx context.Context, work string) error {
	files, err := fs.Sub(musicFiles, "music")
	if err != nil {
		return err
	}
	if err := os.CopyFS(work, files); err != nil {
		return err
	}
	lock, err := fs.ReadFile(files, "package-lock.json")
	if err != nil {
		return err
	}
	dir, err := harness.Install("music", string(lock), func(dir string) error {
		if _, err := harness.Run(ctx, harness.InstallPatience, work, nil, "cp", "package.json", "package-lock.json", dir); err != nil {
			return err
		}
		_, err := harness.Run(ctx, harness.InstallPatience, dir, nil, "npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund", "--silent")
		return err
	})
	if err != nil {
		return err
	}
	if err := os.Symlink(filepath.Join(dir, "node_modules"), filepath.Join(work, "node_modules")); err != nil {
		return err
	}
	_, err = harness.Run(ctx, harness.InstallPatience, work, []string{"DATABASE_URL=none"}, filepath.Join(work, "node_modules/.bin/drizzle-kit"), "generate", "--name", "init")
	return err
}
