package apps

import (
	"context"
	"embed"
	"io/fs"
	"os"
	"path/filepath"

	"shardproxy/e2e/harness"
)

//go:embed oscar/*.py oscar/*.txt todo/*.py todo/*.txt todo/*.html ihatemoney/*.py ihatemoney/*.txt wger/*.py wger/*.txt
var pythonFiles embed.FS

// Python is an installed web application from PyPI. Its folder in this package has requirements.txt, and serve.py, which migrates and then listens.
type Python struct{ interpreter, script string }

// InstallPython installs the packages of the folder name once, and copies its files into the empty folder work. It needs python3.
func InstallPython(ctx context.Context, name, work string) (Python, error) {
	files, err := fs.Sub(pythonFiles, name)
	if err != nil {
		return Python{}, err
	}
	requirements, err := fs.ReadFile(files, "requirements.txt")
	if err != nil {
		return Python{}, err
	}
	if err := os.CopyFS(work, files); err != nil {
		return Python{}, err
	}
	dir, err := harness.Install(name, string(requirements), func(dir string) error {
		if _, err := harness.Run(ctx, harness.InstallPatience, dir, nil, "python3", "-m", "venv", "--clear", "venv"); err != nil {
			return err
		}
		_, err := harness.Run(ctx, harness.InstallPatience, work, nil, filepath.Join(dir, "venv/bin/pip"),
			"install", "-q", "--no-compile", "-r", "requirements.txt")
		return err
	})
	return Python{filepath.Join(dir, "venv/bin/python"), filepath.Join(work, "serve.py")}, err
}

// Start starts the server on an empty database. env holds further variables for serve.py.
func (p Python) Start(ctx context.Context, dsn string, env ...string) (*harness.Application, error) {
	return harness.StartApplication(ctx, func(host, port string) []string {
		return append([]string{"DATABASE_URL=" + dsn, "HOST=" + host, "PORT=" + port}, env...)
	}, p.interpreter, p.script)
}
