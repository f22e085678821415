package harness

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/postgres"
)

// Statement is one statement that a server has executed for a client, with or without an error. Statements inside functions and triggers are not included.
type Statement struct {
	Shard   int    // index into Dev.Shards; 0 on a plain server
	Text    string // on one line, with "?" for each literal
	Service bool   // the proxy has sent it on a connection for its own work
}

// Command returns the first word of the statement in upper case. The commands of two-phase commit have both of their words.
func (s Statement) Command() string {
	first, rest, _ := strings.Cut(s.Text, " ")
	second, _, _ := strings.Cut(rest, " ")
	if strings.EqualFold(second, "PREPARED") || strings.EqualFold(second, "TRANSACTION") && strings.EqualFold(first, "PREPARE") {
		first += " " + second
	}
	return strings.ToUpper(first)
}

// StatementLog reads the statements of servers from their logs. Unlike pg_stat_statements, a log also has the statements that failed.
type StatementLog struct {
	servers []*serverLog
	split   map[string][]string // the results of splitStatements
}

type serverLog struct {
	path   string
	shards map[string]int // by database
	offset int64
	last   map[string]string // by process: the text that it logged last
}

// LogStatements makes the primaries log all statements from now on.
func (c *Cluster) LogStatements(ctx context.Context) (*StatementLog, error) {
	l := &StatementLog{split: map[string][]string{}}
	host := ""
	for i, shard := range c.Shards {
		node, err := url.Parse(shard.Primary().DSN)
		if err != nil {
			return nil, err
		}
		if node.Host != host { // consecutive shards share a server
			host = node.Host
			if err := l.add(ctx, host, filepath.Join(c.Dir, "log", fmt.Sprintf("server%d-primary.log", len(l.servers)+1))); err != nil {
				return nil, err
			}
		}
		l.servers[len(l.servers)-1].shards[strings.TrimPrefix(node.Path, "/")] = i
	}
	return l, l.Read(func(Statement) {})
}

// LogStatements makes the server log all statements from now on.
func (p *Plain) LogStatements(ctx context.Context) (*StatementLog, error) {
	l := &StatementLog{split: map[string][]string{}}
	if err := l.add(ctx, fmt.Sprintf("%s:%d", p.server.Host(), p.server.Port()), filepath.Join(p.dir, plainLog)); err != nil {
		return nil, err
	}
	l.servers[0].shards["app"] = 0
	return l, l.Read(func(Statement) {})
}

// add turns the log of a server on. The postmaster signals its backends before it accepts the next connection, so all have the settings once a new one has.
func (l *StatementLog) add(ctx context.Context, host, path string) error {
	l.servers = append(l.servers, &serverLog{path: path, shards: map[string]int{}, last: map[string]string{}})
	dsn := "postgres://" + postgres.Superuser + "@" + host + "/postgres?sslmode=disable"
	_, err := lastValue(ctx, dsn, "ALTER SYSTEM SET log_line_prefix = '%p|%d|%a|'", "ALTER SYSTEM SET log_parameter_max_length = 0",
		"ALTER SYSTEM SET log_statement = 'all'", "SELECT pg_reload_conf()")
	for ; err == nil; time.Sleep(poll) {
		var setting string
		if setting, err = lastValue(ctx, dsn, "SHOW log_statement"); setting == "all" {
			return nil
		}
	}
	return fmt.Errorf("turn on the log of %s: %w", host, err)
}

// lastValue runs statements on a new connection, and returns the first value of the last one.
func lastValue(ctx context.Context, dsn string, statements ...string) (string, error) {
	conn, err := pgconn.Connect(ctx, dsn)
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx)
	var results []*pgconn.Result
	for _, sql := range statements {
		if results, err = conn.Exec(ctx, sql).ReadAll(); err != nil {
			return "", err
		}
	}
	return string(results[0].Rows[0][0]), nil
}

// Read calls visit for each statement that has begun since the last call.
func (l *StatementLog) Read(visit func(Statement)) error {
	for _, s := range l.servers {
		if err := s.readEntries(func(entry string) { l.parse(s, entry, visit) }); err != nil {
			return err
		}
	}
	return nil
}

// readEntries calls visit for each new entry. Further lines of an entry begin with a tab.
func (s *serverLog) readEntries(visit func(entry string)) error {
	file, err := os.Open(s.path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.Seek(s.offset, io.SeekStart); err != nil {
		return err
	}
	lines := bufio.NewReader(file)
	var entry []byte
	for {
		line, err := lines.ReadBytes('\n')
		if errors.Is(err, io.EOF) {
			return nil // the next call reads an entry that is still being written
		} else if err != nil {
			return err
		}
		entry = append(entry, line...)
		if next, _ := lines.Peek(1); string(next) != "\t" { // the next ReadBytes repeats an error
			s.offset += int64(len(entry))
			visit(string(entry))
			entry = entry[:0]
		}
	}
}

func (l *StatementLog) parse(s *serverLog, entry string, visit func(Statement)) {
	fields := strings.SplitN(entry, "|", 4)
	if len(fields) < 4 {
		return
	}
	process, database, application, message := fields[0], fields[1], fields[2], fields[3]
	shard, ok := s.shards[database]
	if !ok {
		return
	}
	text, failed := strings.CutPrefix(message, "STATEMENT:  ")
	switch {
	case failed && text == s.last[process]:
		return // counted when it began
	case strings.HasSuffix(message, " shardproxy_bind\n"):
		return // the savepoint around the Bind of a repeated statement, which the proxy's counters take as a part of that statement
	case failed: // in Parse or Bind
	case strings.HasPrefix(message, "LOG:  execute fetch from "):
		return
	case strings.HasPrefix(message, "LOG:  statement: "), strings.HasPrefix(message, "LOG:  execute "):
		_, text, _ = strings.Cut(strings.TrimPrefix(message, "LOG:"), ": ")
		s.last[process] = text
	default:
		return
	}
	if l.split[text] == nil {
		l.split[text] = splitStatements(text)
	}
	for _, one := range l.split[text] {
		visit(Statement{Shard: shard, Text: one, Service: strings.HasPrefix(application, "shardproxy")})
	}
}

// token matches comments, quoted names, parameters and literals.
var token = regexp.MustCompile(`(?s)--[^\n]*|/\*.*?\*/|"[^"]*"|\$\d+|\bE'(?:[^'\\]|\\.|'')*'|(?:'[^']*')+|\$\w*\$.*?\$\w*\$|\b\d+\b`)

// splitStatements returns the statements of a query string, as Statement.Text has them.
func splitStatements(query string) (statements []string) {
	query = token.ReplaceAllStringFunc(query, func(t string) string {
		switch {
		case t[0] == '-' || t[0] == '/':
			return " "
		case t[0] == '"' || t[0] == '$' && !strings.HasSuffix(t, "$"):
			return t
		}
		return "?"
	})
	for part := range strings.SplitSeq(query, ";") {
		if words := strings.Fields(part); len(words) > 0 {
			statements = append(statements, strings.Join(words, " "))
		}
	}
	return statements
}
