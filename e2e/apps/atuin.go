package apps

import (
	"context"
	"path/filepath"

	"shardproxy/e2e/harness"
)

// InstallAtuin builds the server of Atuin, which synchronises shell history, once, and returns the folder with its program "atuin-server". The error is
// exec.ErrNotFound if cargo is needed and not in PATH.
func InstallAtuin(ctx context.Context) (string, error) {
	const crate = "atuin-server@18.24.4"
	dir, err := harness.Install("atuin", crate, func(dir string) error {
		// Only the hash of passwords is optimised: an optimised build of the whole takes several times as long.
		_, err := harness.Run(ctx, 3*harness.InstallPatience, dir, nil, "cargo", "install", "--quiet", "--locked", "--root", dir,
			"--debug", "--config", "profile.dev.debug=false", "--config", "profile.dev.package.argon2.opt-level=3", crate)
		return err
	})
	return filepath.Join(dir, "bin"), err
}
