package apps

import (
	"context"
	_ "embed" // for djangoRequirements
	"os"
	"path/filepath"

	"shardproxy/e2e/harness"
)

//go:embed django/requirements.txt
var djangoRequirements string

// InstallDjango installs Django and django-guardian once, and returns the Python interpreter that has them. It needs python3.
func InstallDjango(ctx context.Context) (string, error) {
	dir, err := harness.Install("django", djangoRequirements, func(dir string) error {
		if err := os.WriteFile(filepath.Join(dir, "requirements.txt"), []byte(djangoRequirements), 0o644); err != nil {
			return err
		}
		if _, err := harness.Run(ctx, harness.InstallPatience, dir, nil, "python3", "-m", "venv", "--clear", "venv"); err != nil {
			return err
		}
		_, err := harness.Run(ctx, harness.InstallPatience, dir, nil, filepath.Join(dir, "venv/bin/pip"), "install", "-q", "-r", "requirements.txt")
		return err
	})
	return filepath.Join(dir, "venv/bin/python"), err
}
