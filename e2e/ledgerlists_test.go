package e2e

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"shardproxy/e2e/history"
)

const (
	listsOfLevel       = 12 // several on each shard, and so few that transactions meet
	listClientsOfLevel = 2
)

// lists is a table whose rows are lists of numbers, and the history of its clients. All of them use one isolation level.
type lists struct {
	*book
	level     history.Level
	table     string
	last      atomic.Int64 // number that was appended
	disturbed atomic.Bool  // moves or faults may have begun

	mu           sync.Mutex // guards the fields below
	transactions []history.Transaction
	longest      history.Lists // reads share these arrays: a long run would need too much memory otherwise
	tally        map[string]int
}

// listClient runs one transaction after the other.
type listClient struct {
	bookClient
	of     *lists
	random *rand.Rand
	begun  int

	tx  history.Transaction // the current one
	err error               // its first error; later statements are left out
}

// newLists creates a table of empty lists.
func (b *book) newLists(t *testing.T, prefix string, level history.Level) *lists {
	t.Helper()
	l := &lists{book: b, level: level, longest: make(history.Lists), tally: make(map[string]int)}
	l.table = prefix + "_" + strings.ReplaceAll(strings.ToLower(level.String()), " ", "_")
	s := connect(t, b.dsns[0])
	s.mustf(t, "CREATE TABLE %s (user_id bigint PRIMARY KEY, numbers text NOT NULL)", l.table)
	s.mustf(t, "INSERT INTO %s SELECT g, '' FROM generate_series(1, %d) g", l.table, listsOfLevel)
	return l
}

// newClient returns a client whose sessions have the level as their default. settings are further options of the server.
func (l *lists) newClient(number int, settings string) *listClient {
	options := "-c default_transaction_isolation=" + strings.ReplaceAll(strings.ToLower(l.level.String()), " ", `\ `) + " " + settings
	return &listClient{
		bookClient: bookClient{book: l.book, name: fmt.Sprintf("%s %d", l.table, number), proxy: (number + int(l.level)) % len(l.dsns), options: options},
		of:         l, random: rand.New(rand.NewPCG(l.seed, 300+10*uint64(l.level)+uint64(number))),
	}
}

// openLists lets further clients append to lists and read them, at each isolation level.
func (b *book) openLists(t *testing.T) (all []*lists) {
	t.Helper()
	for level := range history.Serializable + 1 {
		all = append(all, b.newLists(t, "lists", level))
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	others := b.cancel
	b.cancel = func() {
		others()
		cancel()
	}
	for _, l := range all {
		b.clients += listClientsOfLevel
		for i := range listClientsOfLevel {
			c := l.newClient(i, "")
			b.wg.Go(func() { c.work(ctx, c.transact) })
		}
	}
	return all
}

// transact runs a random transaction. It appends in the order of the lists, so that clients do not deadlock.
func (c *listClient) transact(ctx context.Context) {
	c.extended = c.random.IntN(2) == 0
	begin := [...]string{"BEGIN", "BEGIN ISOLATION LEVEL " + c.of.level.String()}[c.random.IntN(2)]
	switch dice := c.random.IntN(10); dice {
	case 0:
		c.begin(ctx, "")
		c.readSeveral(ctx)
		c.end(ctx, "a read by itself", "")
	case 1:
		c.begin(ctx, "")
		c.append(ctx, c.pick(1)[0])
		c.end(ctx, "an append by itself", "")
	case 2, 3:
		kind := "reads"
		if dice == 3 {
			kind, begin = readOnlyKind, begin+" READ ONLY"
		}
		c.begin(ctx, begin)
		for range 2 + c.random.IntN(4) {
			c.readAny(ctx)
		}
		c.end(ctx, kind, "COMMIT")
	default:
		c.begin(ctx, begin)
		targets := c.pick(1 + c.random.IntN(3))
		slices.Sort(targets)
		for _, list := range targets {
			if c.random.IntN(2) == 0 {
				c.readAny(ctx)
			}
			for range 1 + c.random.IntN(6)/5 {
				c.append(ctx, list)
			}
		}
		if c.random.IntN(4) == 0 {
			c.readAny(ctx)
		}
		if c.random.IntN(10) == 0 {
			c.end(ctx, "appends", "ROLLBACK")
		} else {
			c.end(ctx, "appends", "COMMIT")
		}
	}
}

const readOnlyKind = "READ ONLY"

// pick returns n different lists.
func (c *listClient) pick(n int) (picked []int64) {
	for _, i := range c.random.Perm(listsOfLevel)[:n] {
		picked = append(picked, int64(i+1))
	}
	return picked
}

// begin starts a transaction. Without sql, the transaction is a single statement.
func (c *listClient) begin(ctx context.Context, sql string) {
	c.begun++
	c.tx, c.err = history.Transaction{Name: fmt.Sprintf("%s.%d %s", c.name, c.begun, sql)}, nil
	if sql != "" {
		_, _, c.err = c.do(ctx, sql)
	}
}

func (c *listClient) append(ctx context.Context, list int64) {
	if c.err != nil {
		return
	}
	number := c.of.last.Add(1)
	c.tx.Statements = append(c.tx.Statements, history.Statement{List: history.List(list), Number: number})
	var affected int64
	_, affected, c.err = c.do(ctx, "UPDATE "+c.of.table+" SET numbers = numbers || ' ' || $2 WHERE user_id = $1", list, number)
	if c.err == nil && affected != 1 {
		c.wrong("%v: the last append has %d rows", &c.tx, affected)
	}
}

func (c *listClient) readAny(ctx context.Context) {
	if c.random.IntN(3) == 0 {
		c.readSeveral(ctx)
	} else {
		c.readOne(ctx, c.pick(1)[0])
	}
}

func (c *listClient) readOne(ctx context.Context, list int64) {
	c.read(ctx, 1, "SELECT user_id, numbers FROM %s WHERE user_id = $1", list)
}

// readSeveral reads several lists in one statement, by one of the plans that gather, merge and aggregate.
func (c *listClient) readSeveral(ctx context.Context) {
	switch c.random.IntN(5) {
	case 0:
		c.read(ctx, listsOfLevel, "SELECT user_id, numbers FROM %s")
	case 1:
		c.read(ctx, listsOfLevel, "SELECT user_id, numbers FROM %s ORDER BY user_id")
	case 2:
		c.read(ctx, listsOfLevel, "SELECT abs(user_id), max(numbers) FROM %s GROUP BY 1")
	default:
		c.read(ctx, 3, "SELECT user_id, numbers FROM %s WHERE user_id IN ($1, $2, $3)", c.pick(3)...)
	}
}

// read runs a query that gives so many lists. format has a place for the table.
func (c *listClient) read(ctx context.Context, want int, format string, args ...int64) {
	if c.err != nil {
		return
	}
	var rows [][]string
	if rows, _, c.err = c.do(ctx, fmt.Sprintf(format, c.of.table), args...); c.err != nil {
		return
	}
	read := c.of.parse(rows)
	c.tx.Statements = append(c.tx.Statements, history.Statement{Read: read})
	if len(rows) != want || len(read) != want {
		c.wrong("%v: %s gives %d rows of %d lists, want %d", &c.tx, format, len(rows), len(read), want)
	}
}

// end ends the transaction with sql, which is empty for a single statement, and records it.
func (c *listClient) end(ctx context.Context, kind, sql string) {
	deciding := sql == "" || sql == "COMMIT" && c.err == nil
	if sql != "" && c.err == nil {
		_, _, c.err = c.do(ctx, sql)
	}
	o, code := undone, sqlState(c.err)
	if code != "40P01" { // a move can be part of a deadlock
		o = c.outcome(c.tx.String(), c.err)
	}
	if sql != "" && c.err != nil && !c.conn.IsClosed() {
		_, _, _ = c.do(ctx, "ROLLBACK")
	}
	result := "aborted"
	switch {
	case deciding && o == done:
		c.tx.Outcome, result = history.Committed, "committed"
		c.did(c.name)
	case deciding && o == unknown:
		c.tx.Outcome, result = history.Unknown, "unknown"
	case code == "40001" && (c.of.level == history.ReadCommitted || c.of.level == history.RepeatableRead && kind == readOnlyKind):
		result = c.err.Error()
		if !c.of.disturbed.Load() {
			c.wrong("%v: %s without a move or a fault: %v", &c.tx, kind, c.err)
		}
	}
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	c.of.transactions = append(c.of.transactions, c.tx)
	c.of.tally[kind+": "+result]++
}

// parse reads rows of a key and the numbers of its list.
func (l *lists) parse(rows [][]string) history.Lists {
	l.mu.Lock()
	defer l.mu.Unlock()
	read := make(history.Lists)
	for _, row := range rows {
		var numbers []int64
		for word := range strings.FieldsSeq(row[0] + " " + row[1]) {
			n, _ := strconv.ParseInt(word, 10, 64) // nobody appends 0, so the checker reports it
			numbers = append(numbers, n)
		}
		list, numbers := history.List(numbers[0]), numbers[1:]
		known := l.longest[list]
		if common := min(len(known), len(numbers)); slices.Equal(known[:common], numbers[:common]) {
			l.longest[list] = append(known, numbers[common:]...)
			numbers = l.longest[list][:len(numbers)]
		} else {
			l.longest[list] = numbers
		}
		read[list] = slices.Clip(numbers)
	}
	return read
}

// anomalies checks the history. The clients must have ended, and no transaction may be prepared.
func (l *lists) anomalies(t *testing.T) []history.Anomaly {
	t.Helper()
	rows, err := rowsAt(t.Context(), l.dsns[0], "SELECT user_id, numbers FROM "+l.table)
	if err != nil || len(rows) != listsOfLevel {
		t.Fatalf("%s has %d rows at the end, want %d: %v", l.table, len(rows), listsOfLevel, err)
	}
	return history.Check(l.level, l.transactions, l.parse(rows))
}

func (l *lists) check(t *testing.T) {
	t.Helper()
	for _, a := range l.anomalies(t) {
		t.Errorf("%v: %s: %s", l.level, a.Kind, a.Text)
	}
	for _, what := range slices.Sorted(maps.Keys(l.tally)) {
		t.Logf("%6d × %v, %s", l.tally[what], l.level, what)
	}
}
