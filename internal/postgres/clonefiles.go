package postgres

import (
	"context"
	"strconv"
)

// cloneFiles is Clone for a server that is too new for the installed pg_basebackup: scripts/postgres.sh has no clients for the newest version.
// It copies the primary's folder as a base backup, within one session of psql. Files may change or vanish meanwhile; WAL replay repairs them.
func (s *Server) cloneFiles(ctx context.Context) error {
	p := s.cfg.Primary
	args := []string{
		"-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1",
		"-v", "from=" + p.Dir(), "-h", p.Host(), "-p", strconv.Itoa(p.Port()), "-U", Superuser, "-d", "postgres",
	}
	if s.cfg.Slot != "" {
		args = append(args, "-c", "SELECT pg_create_physical_replication_slot('"+s.cfg.Slot+"', true)")
	}
	for _, command := range []string{
		`\setenv FROM :from`,
		"SELECT pg_backup_start('replica', true)",
		`\! tar -C "$FROM" --exclude=./pg_wal --exclude='./pg_replslot/*' --exclude='./postmaster.*' --exclude=pg_internal.init -cf - . | tar -xf -`,
		`\o backup_label`,
		"SELECT rtrim(labelfile, chr(10)) FROM pg_backup_stop(false)",
		`\! cp -a "$FROM/pg_wal" .`,
	} {
		args = append(args, "-c", command)
	}
	if err := s.cfg.Binaries.runIn(ctx, s.who, s.cfg.Dir, "psql", args...); err != nil {
		return err
	}
	return s.write("standby.signal", "")
}
