package apps

import (
	"context"
	"embed"
	"path/filepath"

	"shardproxy/e2e/harness"
)

//go:embed music/*.js music/*.json music/src
var musicFiles embed.FS

// InstallMusic fills the empty folder work with the music application, its packages and its migrations. It needs node and npm.
func InstallMusic(ctx context.Context, work string) error {
	if err := installNode(ctx, musicFiles, "music", work, "ci", "package.json", "package-lock.json"); err != nil {
		return err
	}
	_, err := harness.Run(ctx, harness.InstallPatience, work, []string{"DATABASE_URL=none"},
		filepath.Join(work, "node_modules/.bin/drizzle-kit"), "generate", "--name", "init")
	return err
}
