package e2e

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/wire/pgoutput"
	"shardproxy/wire/wal"
)

// shardDSN returns the DSN of one shard's changes, by that of a proxy. For the shard "" it is the DSN itself.
func shardDSN(dsn, shard string) string {
	if shard == "" {
		return dsn
	}
	return strings.Replace(dsn, "/app?", "/app@"+shard+"?", 1)
}

// changeReader is a consumer of logical replication in Go.
type changeReader struct {
	*pgconn.PgConn
	relations map[uint32]pgoutput.Relation
}

// changeTx is a transaction of a stream. Without an end it is a keepalive, whose position is commit.
type changeTx struct {
	commit, end wal.LSN
	changes     []rowChange
}

// rowChange is one change. Its texts do not depend on OIDs or positions.
type rowChange struct {
	kind        byte
	table       string
	key, newKey string
	values      []string
}

func (c rowChange) String() string {
	return fmt.Sprintf("%c %s (%s) %.80s", c.kind, c.table, c.key, strings.Join(c.values, "|"))
}

func dialChanges(ctx context.Context, dsn string) (*changeReader, error) {
	conn, err := pgconn.Connect(ctx, dsn+"&replication=database")
	return &changeReader{PgConn: conn, relations: make(map[uint32]pgoutput.Relation)}, err
}

func (r *changeReader) close() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = r.Close(ctx)
}

func (r *changeReader) rows(ctx context.Context, sql string) (rows [][]string, err error) {
	results, err := r.Exec(ctx, sql).ReadAll()
	for _, result := range results {
		for _, values := range result.Rows {
			row := make([]string, len(values))
			for i, v := range values {
				row[i] = string(v)
			}
			rows = append(rows, row)
		}
	}
	return rows, err
}

func (r *changeReader) start(ctx context.Context, slot, publication string, from wal.LSN) error {
	r.Frontend().SendQuery(&pgproto3.Query{
		String: fmt.Sprintf("START_REPLICATION SLOT %s LOGICAL %s (proto_version '1', publication_names '%s', messages 'true')", slot, from, publication),
	})
	if err := r.Frontend().Flush(); err != nil {
		return err
	}
	return r.until(ctx, func(m pgproto3.BackendMessage) bool {
		_, begins := m.(*pgproto3.CopyBothResponse)
		return begins
	})
}

func (r *changeReader) until(ctx context.Context, is func(pgproto3.BackendMessage) bool) error {
	for {
		m, err := r.ReceiveMessage(ctx)
		if refused, ok := m.(*pgproto3.ErrorResponse); ok {
			return pgconn.ErrorResponseToPgError(refused)
		}
		if err != nil || is(m) {
			return err
		}
	}
}

func (r *changeReader) confirm(at wal.LSN) error {
	status := []byte{'r'}
	for range 3 {
		status = binary.BigEndian.AppendUint64(status, uint64(at))
	}
	r.Frontend().Send(&pgproto3.CopyData{Data: append(status, make([]byte, 9)...)})
	return r.Frontend().Flush()
}

// stop ends the stream as the protocol says.
func (r *changeReader) stop(ctx context.Context) error {
	r.Frontend().Send(&pgproto3.CopyDone{})
	return errors.Join(r.Frontend().Flush(), r.until(ctx, func(m pgproto3.BackendMessage) bool {
		_, ready := m.(*pgproto3.ReadyForQuery)
		return ready
	}))
}

// next returns the next transaction or keepalive.
func (r *changeReader) next(ctx context.Context) (tx changeTx, err error) {
	var bad error
	open := false
	err = r.until(ctx, func(m pgproto3.BackendMessage) bool {
		data, ok := m.(*pgproto3.CopyData)
		switch {
		case !ok:
			return false
		case data.Data[0] == 'k':
			if !open {
				tx.commit = wal.LSN(binary.BigEndian.Uint64(data.Data[1:]))
			}
			return !open
		}
		var decoded any
		decoded, bad = pgoutput.Decode(data.Data[25:])
		switch m := decoded.(type) {
		case pgoutput.Begin:
			open, tx.commit = true, m.CommitLSN
		case pgoutput.Commit:
			tx.end = m.EndLSN
		case pgoutput.Relation:
			r.relations[m.Relation] = m
		case pgoutput.Row:
			tx.changes = append(tx.changes, r.change(m))
		case pgoutput.Truncate:
			for _, oid := range m.Relations {
				tx.changes = append(tx.changes, rowChange{kind: 'T', table: r.relations[oid].Name})
			}
		case pgoutput.Message:
			if tx.changes = append(tx.changes, rowChange{kind: 'M', table: string(m.Prefix), values: []string{string(m.Content)}}); !open {
				tx.end = wal.LSN(binary.BigEndian.Uint64(data.Data[1:]))
				tx.commit = tx.end - 1
			}
		}
		return bad != nil || tx.end != 0
	})
	return tx, errors.Join(err, bad)
}

func (r *changeReader) change(m pgoutput.Row) rowChange {
	relation := r.relations[m.Relation]
	key := func(row []pgoutput.Datum) string {
		var values []string
		for i, d := range row {
			if relation.Columns[i].Identity {
				values = append(values, string(d.Value))
			}
		}
		return strings.Join(values, "|")
	}
	c := rowChange{kind: m.Kind, table: relation.Name, key: key(m.New), newKey: key(m.New)}
	if m.Old != nil {
		c.key = key(m.Old)
	}
	for _, d := range m.New {
		c.values = append(c.values, string(d.Value))
	}
	return c
}

// mirror is a copy of tables that a consumer keeps. It is as strict as a subscription: a change must fit the rows that are there.
type mirror struct {
	mu     sync.Mutex                   // guards the fields below
	tables map[string]map[string]string // the rows by their keys
	faults []string
	count  int // of changes
}

func (m *mirror) apply(changes []rowChange) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range changes {
		rows := m.tables[c.table]
		if _, there := rows[c.key]; there == (c.kind == 'I') {
			m.faults = append(m.faults, fmt.Sprintf("%v: the row is there: %v", c, there))
		}
		if delete(rows, c.key); c.kind != 'D' {
			rows[c.newKey] = strings.Join(c.values, "|")
		}
		m.count++
	}
}

func (m *mirror) fault(format string, args ...any) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.faults = append(m.faults, fmt.Sprintf(format, args...))
}

// rows returns the rows of a table, sorted.
func (m *mirror) rows(table string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Values(m.tables[table]))
}

// sortedRows returns the rows of a query as mirror.rows does.
func sortedRows(ctx context.Context, dsn, sql string) ([]string, error) {
	rows, err := rowsAt(ctx, dsn, sql)
	list := make([]string, len(rows))
	for i, row := range rows {
		list[i] = strings.Join(row, "|")
	}
	slices.Sort(list)
	return list, err
}
