package apps

import (
	"context"
	"embed"
)

//go:embed postgraphile/*.cjs postgraphile/package.json postgraphile/schema.sql
var postGraphileFiles embed.FS

// InstallPostGraphile fills the empty folder work with PostGraphile and the schema of a task tracker. It needs node and npm.
func InstallPostGraphile(ctx context.Context, work string) error {
	return installNode(ctx, postGraphileFiles, "postgraphile", work, "install", "package.json")
}
