package postgres

import (
	"context"
	"os"
	"slices"
)

// Upgrade stops the server, and brings its data to the major version of the programs in a folder, by pg_upgrade. Call Start afterwards.
func (s *Server) Upgrade(ctx context.Context, programs string) error {
	to, err := inspect(programs)
	if err != nil {
		return err
	}
	if err := s.Stop(); err != nil {
		return err
	}
	next, err := New(Config{Binaries: to, Dir: s.cfg.Dir + ".next", Log: s.cfg.Log})
	if err != nil {
		return err
	}
	if err := next.makeDir(); err != nil {
		return err
	}
	args := slices.Concat([]string{"-D", next.Dir()}, initArgs)
	if s.cfg.Binaries.Major < 18 && to.Major >= 18 { // the default has changed, and pg_upgrade wants the same on both sides
		args = append(args, "--no-data-checksums")
	}
	if err := to.run(ctx, s.who, "initdb", args...); err != nil {
		return err
	}
	if err := s.write("pg_hba.conf", "local all all trust\n"); err != nil { // pg_upgrade uses a socket in the data folder
		return err
	}
	err = to.runIn(ctx, s.who, s.cfg.Dir, "pg_upgrade", "--no-sync", "--username="+Superuser,
		"--old-bindir="+s.cfg.Binaries.Dir, "--old-datadir="+s.cfg.Dir, "--new-bindir="+to.Dir, "--new-datadir="+next.Dir())
	if err != nil {
		return err
	}
	if err := s.Remove(); err != nil {
		return err
	}
	s.cfg.Binaries = to
	return os.Rename(next.Dir(), s.cfg.Dir)
}
