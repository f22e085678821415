package join

import (
	"context"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// sessionSettings are the settings of our connections. They override timeouts that a role or a database may have, because some statements take long.
var sessionSettings = map[string]string{
	"client_encoding":               "UTF8",
	"default_transaction_read_only": "off",
	"jit":                           "off",
	"lock_timeout":                  "10s",
	"row_security":                  "off",  // an error instead of rows left out
	fence.MoveSetting:               "join", // the triggers of fences then let all writes pass
}

// session is a connection to one node.
type session struct {
	*pgx.Conn
	name string // of the shard
	node topology.Node
}

// closeTime is how long the end of a connection may take.
const closeTime = time.Second

func (j *Joiner) open(ctx context.Context, shard string, node topology.Node) (*session, error) {
	cfg, err := pgx.ParseConfig(j.DSN(node))
	if err != nil {
		return nil, err
	}
	inspect.WithoutTimeouts(&cfg.Config)
	maps.Copy(cfg.RuntimeParams, sessionSettings)
	cfg.RuntimeParams["application_name"] = "shardproxy: add shard"
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &session{Conn: conn, name: shard, node: node}, nil
}

func (s *session) close() {
	ctx, cancel := context.WithTimeout(context.Background(), closeTime)
	defer cancel()
	_ = s.Conn.Close(ctx)
}

// lock keeps others from adding the database as a shard, until the session ends. An attempt that has just failed may still hold the lock, because its
// backend takes a moment to end.
func (s *session) lock(ctx context.Context) error {
	_, err := s.query(ctx, "SET LOCAL lock_timeout = '2s'; SELECT pg_advisory_lock(hashtextextended('shardproxy: add shard', 0))")
	return err
}

// query is an inspect.Query: it returns NULL as "". For several statements, it returns the rows of all of them.
func (s *session) query(ctx context.Context, sql string) ([][]string, error) {
	return inspect.Over(s.PgConn())(ctx, sql)
}

// column is query for a result with one column.
func (s *session) column(ctx context.Context, sql string) (list []string, err error) {
	rows, err := s.query(ctx, sql)
	for _, row := range rows {
		list = append(list, row[0])
	}
	return list, err
}
