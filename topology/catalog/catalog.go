package catalog

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shardproxy/topology"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Catalog stores the topology in the schema shardproxy of a PostgreSQL database. What it stores counts for all proxies. Each call opens a
// connection. While Watch runs, that connection is kept for the next call, and replaced if it breaks. Clients' statements never wait for the catalog.
//
//	proxy ──Load, ChangesSince──►┌─────────┐◄──Init, Commit(base, change)── DBA
//	      ◄───Watch (NOTIFY)─────│ Catalog │    compare-and-set on the epoch
//	                             └─────────┘
type Catalog struct {
	cfg     *pgx.ConnConfig
	kept    *spare        // the connection that is kept while Watch runs
	warm    *spare        // the connection that is kept from Warm to Cool
	ordered chan struct{} // see Ordered
}

// Actor is who makes a change, for the log.
type Actor struct {
	User string // on the admin console, or of the operating system
	From string // address or program
}

// These are the timeouts of the catalog, unless the DSN or the caller's context has others.
const (
	connectTimeout = 5 * time.Second
	lockTimeout    = 10 * time.Second // a change is one short transaction, so another one is never long in the way
)

// ErrMissing says that the database has no catalog: Init was not run there.
var ErrMissing = errors.New("the database has no shardproxy catalog; `shardctl init` creates it")

// ErrConflict says that another change of the topology came first. Nothing was changed.
type ErrConflict struct {
	Have topology.Epoch // the catalog's epoch
	Want topology.Epoch // the epoch that the change was made for
}

func (e ErrConflict) Error() string {
	return fmt.Sprintf("the topology was changed meanwhile: the catalog is at epoch %d, this change was made for epoch %d; "+
		"look at the topology again and repeat it", e.Have, e.Want)
}

// Open reads the DSN and makes no connection. If the catalog has replicas that may take over, the DSN can name all
// hosts, with target_session_attrs=read-write.
func Open(dsn string) (*Catalog, error) {
	cfg, err := pgx.ParseConfig(dsn)
	if err != nil {
		return nil, fmt.Errorf("the DSN of the catalog: %w", err)
	}
	if cfg.ConnectTimeout == 0 || cfg.ConnectTimeout > time.Minute { // pgx: two minutes
		cfg.ConnectTimeout = connectTimeout
	}
	if cfg.RuntimeParams["application_name"] == "" {
		cfg.RuntimeParams["application_name"] = fmt.Sprintf(applicationFormat, topology.KnownLevel)
	}
	return newCatalog(cfg), nil
}

func newCatalog(cfg *pgx.ConnConfig) *Catalog {
	return &Catalog{cfg: cfg, kept: newSpare(), warm: newSpare(), ordered: make(chan struct{}, 1)}
}

// These are the kinds of transactions. A readOnly one sees a single state of the whole catalog.
var (
	readWrite = beginning("BEGIN")
	readOnly  = beginning("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
)

// head is what Load and Commit must agree on.
type head struct {
	cluster  string
	epoch    topology.Epoch
	checksum uint64
}

// readHead also checks that this program knows the version of the catalog.
func readHead(ctx context.Context, tx pgx.Tx) (h head, err error) {
	version, err := readVersion(ctx, tx)
	if err != nil {
		return h, err
	}
	switch known := len(migrations); {
	case version < known:
		return h, fmt.Errorf("the catalog is of version %d, this program needs version %d; `shardctl init` brings it up to date", version, known)
	case version > known:
		return h, fmt.Errorf("the catalog is of version %d, this program knows version %d; use a newer shardproxy", version, known)
	}
	var epoch, checksum int64
	err = tx.QueryRow(ctx, "SELECT cluster, epoch, checksum FROM shardproxy.meta").Scan(&h.cluster, &epoch, &checksum)
	if errors.Is(err, pgx.ErrNoRows) {
		return h, ErrMissing
	}
	h.epoch, h.checksum = topology.Epoch(epoch), uint64(checksum)
	return h, err
}

// refusedByServer reports whether the server itself returned err. Then the transaction has changed nothing.
// After any other error, such as a broken connection, its outcome is not known.
func refusedByServer(err error) bool {
	var refused *pgconn.PgError
	return errors.As(err, &refused)
}
