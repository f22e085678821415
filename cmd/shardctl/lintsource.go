package main

import (
	"bufio"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"

	"shardproxy/internal/textfile"
	"shardproxy/operate/advice"
	"shardproxy/router"
	"shardproxy/router/sqltext"
)

// statementsSQL reads pg_stat_statements of the current database. The column with the time has another name in older
// versions.
const statementsSQL = `SELECT query, calls, coalesce(to_jsonb(s)->>'total_exec_time', to_jsonb(s)->>'total_time')
	FROM pg_stat_statements s WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())`

// readServer reads the statements of another server.
func (w *workload) readServer(ctx context.Context, dsn string) error {
	return onServer(ctx, dsn, func(ctx context.Context, conn *pgconn.PgConn) error { return w.readStatements(ctx, conn, "") })
}

// onServer runs f with a connection to a server, and explains errors.
func onServer(ctx context.Context, dsn string, f func(context.Context, *pgconn.PgConn) error) error {
	cfg, err := pgconn.ParseConfig(dsn)
	if err != nil {
		return err // pgconn hides the password in the error
	}
	ctx, cancel := context.WithTimeout(ctx, lintTime)
	defer cancel()
	return onConn(ctx, "the server", cfg, f)
}

// readShards reads the statements of all shards, through the proxy. It omits the proxy's own statements, also those
// by which it collects the rows of shards.
func (c *client) readShards(cmd *cobra.Command, w *workload) error {
	cfg, shards, err := c.database(cmd)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), lintTime)
	defer cancel()
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil {
		return explain("the proxy", cfg, err)
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for i := range shards.rows {
		shard := shards.value(i, "shard")
		if err := w.readStatements(ctx, conn, "/* shardproxy: shard="+shard+" */ "); err != nil {
			return fmt.Errorf("shard %s: %w", shard, explain("the proxy", cfg, err))
		}
	}
	return nil
}

var errNoStatements = errors.New(
	"there is no pg_stat_statements: add it to shared_preload_libraries and CREATE EXTENSION pg_stat_statements, or use --file with a log")

func (w *workload) readStatements(ctx context.Context, conn *pgconn.PgConn, hint string) error {
	results, err := conn.Exec(ctx, hint+statementsSQL).ReadAll()
	var refused *pgconn.PgError
	if errors.As(err, &refused) && (refused.Code == "42P01" || refused.Code == "55000") {
		return errNoStatements
	}
	if err != nil {
		return err
	}
	for _, row := range results[0].Rows {
		sql := string(row[0])
		// Skip the statements of shardproxy and shardctl themselves.
		if hint != "" && strings.Contains(sql, "shardproxy") || strings.Contains(sql, advice.SampleAlias) ||
			strings.Contains(sql, "FROM pg_stat_statements s WHERE dbid") {
			continue
		}
		calls, _ := strconv.ParseInt(string(row[1]), 10, 64)
		ms, _ := strconv.ParseFloat(string(row[2]), 64)
		if err := w.add(sql, calls, ms); err != nil {
			return err
		}
	}
	return nil
}

// readFile reads statements from a log or from a file of SQL.
func (w *workload) readFile(in io.Reader, name string) error {
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		in = f
	}
	const look = 256 << 10 // bytes read to detect the format; a log is expected to have a statement within them
	r := bufio.NewReaderSize(textfile.NewReader(in), look)
	head, err := r.Peek(look)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	switch {
	case csvHead.Match(head):
		return w.readCSV(r)
	case logEntry.Match(head):
		return w.readLog(r)
	}
	return w.readSQL(r)
}

var (
	csvHead = regexp.MustCompile(`^\d{4}-\d\d-\d\d [^,"]*,("|,)`)
	// logEntry matches a line of the log, after any log_line_prefix.
	logEntry = regexp.MustCompile(`(?m)^.*?\b(?:DEBUG\d?|LOG|INFO|NOTICE|WARNING|ERROR|FATAL|PANIC|DETAIL|HINT|STATEMENT|CONTEXT|QUERY|LOCATION):  (.*)$`)
	// logged matches a message about a statement that has run. It does not match the messages for Parse and Bind,
	// which are logged with a duration.
	logged = regexp.MustCompile(`(?s)^(?:duration: ([0-9.]+) ms  )?(?:statement|execute ([^:]*)): (.*)$`)
)

// message adds the statements of one log message.
func (w *workload) message(text string) error {
	m := logged.FindStringSubmatch(text)
	if m == nil {
		return nil
	}
	ms, _ := strconv.ParseFloat(m[1], 64)
	if strings.HasPrefix(m[2], "fetch from ") { // further rows of a statement that has been counted
		return w.add(m[3], 0, ms)
	}
	return w.sent(m[3], ms)
}

// sent adds the statements of a text that a client has sent as one message.
func (w *workload) sent(sql string, ms float64) error {
	for i, span := range sqltext.Split(sql, true, nil) {
		if i > 0 {
			ms = 0 // the time is that of all statements together
		}
		if err := w.add(sql[span.Start:span.End], 1, ms); err != nil {
			return err
		}
	}
	return nil
}

// readLog reads a log that PostgreSQL has written to standard error. Lines that continue a message begin with a tab.
func (w *workload) readLog(r *bufio.Reader) error {
	message := ""
	for {
		line, err := r.ReadString('\n')
		if more, goesOn := strings.CutPrefix(line, "\t"); goesOn {
			message += "\n" + strings.TrimRight(more, "\r\n")
		} else {
			if err := w.message(message); err != nil {
				return err
			}
			message = ""
			if m := logEntry.FindStringSubmatch(strings.TrimRight(line, "\r\n")); m != nil {
				message = m[1]
			}
		}
		if errors.Is(err, io.EOF) {
			return w.message(message)
		}
		if err != nil {
			return err
		}
	}
}

// readCSV reads a csvlog.
func (w *workload) readCSV(r io.Reader) error {
	const messageField = 13
	records := csv.NewReader(r)
	records.FieldsPerRecord, records.ReuseRecord = -1, true
	for {
		record, err := records.Read()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		case len(record) > messageField:
			if err := w.message(record[messageField]); err != nil {
				return err
			}
		}
	}
}

// readSQL reads statements that are separated by ; or statements with one line each. It skips commands of psql and
// the data of COPY.
func (w *workload) readSQL(r io.Reader) error {
	const most = 64 << 20
	text, err := textfile.Read(io.LimitReader(r, most+1))
	if err != nil {
		return err
	}
	if len(text) > most {
		return fmt.Errorf("more than %d MB of SQL", most>>20)
	}
	var kept []string
	for line := range strings.Lines(copyData.ReplaceAllString(string(text), "$1")) {
		if !strings.HasPrefix(line, `\`) {
			kept = append(kept, line)
		}
	}
	sql := strings.Join(kept, "")
	if _, readable := router.Normal(sql); readable || len(sqltext.Split(sql, true, nil)) > 1 {
		return w.sent(sql, 0)
	}
	for _, line := range kept {
		if err := w.sent(line, 0); err != nil {
			return err
		}
	}
	return nil
}

// copyData matches COPY with its data after it, as pg_dump writes it.
var copyData = regexp.MustCompile(`(?mis)^(COPY [^;]* FROM stdin[^;]*;\n).*?^\\\.$`)
