package replay

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/timelimit"
	"shardproxy/internal/waves"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Entry is a committed transaction that other shards still have to apply. The first shard stores it as JSON.
type Entry struct {
	Number    int64                `json:"number"`
	At        time.Time            `json:"at"`
	Role      string               `json:"role"`      // that logs in to apply it
	Statement string               `json:"statement"` // the shape of its first statement
	Tables    []topology.TableName `json:"tables"`    // that clients find changed afterwards
	Steps     []*transaction.Step  `json:"steps"`
}

// Stamp tells the entry from another one with its number.
func (e *Entry) Stamp() int64 { return e.At.UnixNano() }

// Progress is what the last rollout has found. The first shard stores it as JSON.
type Progress struct {
	Done     int64            `json:"done"`               // all shards have the entries up to this one
	Required int64            `json:"required"`           // all shards that answer have. No shard may serve with fewer
	Behind   map[int64]int    `json:"behind,omitempty"`   // how many shards need each entry next
	Troubles map[int64]string `json:"troubles,omitempty"` // why one of them does not have it
	Retries  int64            `json:"retries"`            // State.Retried at that time
}

// State is the journal at one moment. It is immutable.
type State struct {
	Progress
	Head    int64 // the last entry
	Paused  bool
	Retried int64    // how often an operator has asked for another look at all shards
	Pending []*Entry // those behind Done

	stamps map[int64]int64 // by number, at least from Done on
}

// lacks reports whether the journal is known not to have an entry. A stamp of 0 stands for any.
func (s *State) lacks(entry, stamp int64) bool {
	known, listed := s.stamps[entry]
	return entry > s.Head || listed && stamp != 0 && stamp != known
}

// Changes reports whether an entry behind a position changes one of some tables.
func (s *State) Changes(position int64, tables []*topology.Table) bool {
	return slices.ContainsFunc(s.Pending, func(e *Entry) bool {
		return e.Number > position && slices.ContainsFunc(tables, func(t *topology.Table) bool { return slices.Contains(e.Tables, t.TableName) })
	})
}

// JournalConfig has what a Journal needs.
type JournalConfig struct {
	*Shards
	Snapshot func() *topology.Snapshot
	Secret   func() fence.Secret
	Role     func() string // of the service user
	InUse    func() bool   // reports whether the cluster is so large that entries may come
}

// Journal brings the entries of the first shard's journal to the other shards.
//
//	COMMIT ──► entry ──► rollout, by one proxy at a time ──► Required: COMMIT returns ──► Done
//	                     CatchUp, for a client of that shard      a shard that was away catches up before it serves
type Journal struct {
	JournalConfig
	state   atomic.Pointer[State]
	reading sync.Mutex    // is held while state is read, so that an older one never replaces a newer one
	news    chan struct{} // has an element when Run must read it
	wanted  chan *topology.Shard
	limiter waves.Limiter

	mu    sync.Mutex // guards known and its values
	known map[string]*standing
}

// NewJournal returns a Journal that knows of no entry: call Read and Run.
func NewJournal(cfg JournalConfig) *Journal {
	j := &Journal{JournalConfig: cfg, news: make(chan struct{}, 1), wanted: make(chan *topology.Shard), known: make(map[string]*standing)}
	j.state.Store(new(State))
	return j
}

// State returns what was read last.
func (j *Journal) State() *State { return j.state.Load() }

// Installed reports whether the proxy can use the journal. Run begins before an upgrade has ended, and the calls need the secret.
func (j *Journal) Installed() bool {
	return !j.Snapshot().UpgradeDue() && j.Secret() != nil
}

// Changed has the state read again, soon.
func (j *Journal) Changed() { sleep.Wake(j.news) }

// Refresh reads the state now.
func (j *Journal) Refresh(ctx context.Context) error {
	if !j.Installed() {
		return nil
	}
	return j.onFirst(ctx, j.Read)
}

func (j *Journal) onFirst(ctx context.Context, f func(context.Context, *backend.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(backend.ServiceTime))
	defer cancel()
	return j.Service.On(ctx, &j.Snapshot().Shards[0], func(c *backend.Conn) error { return f(ctx, c) })
}

// Read is Refresh on a connection of the service user.
func (j *Journal) Read(ctx context.Context, c *backend.Conn) error {
	j.reading.Lock()
	defer j.reading.Unlock()
	was := j.State()
	rows, err := c.Rows(ctx, "SELECT (SELECT coalesce(pg_catalog.max(number), 0) FROM shardproxy.journal), "+
		"paused, retries, pg_catalog.encode(progress, 'hex'), "+
		fmt.Sprintf("(SELECT coalesce(pg_catalog.json_object_agg(number, stamp), '{}') FROM shardproxy.journal WHERE number >= %d)"+
			" FROM shardproxy.journal_rollout", was.Done))
	if err != nil || len(rows) == 0 {
		return err
	}
	next := &State{Head: number(rows[0][0]), Paused: rows[0][1] == "t", Retried: number(rows[0][2])}
	if err := errors.Join(decode(rows[0][3], &next.Progress), json.Unmarshal([]byte(rows[0][4]), &next.stamps)); err != nil {
		return err
	}
	lost := next.lacks(was.Head, was.stamps[was.Head])
	if lost {
		j.Log.Error("the first shard has lost schema changes that other shards may have: see shardctl schema diff", "change", was.Head)
	}
	if next.Pending = was.Pending; lost || next.Head != was.Head || next.Done != was.Done {
		if next.Pending, err = readEntries(ctx, c, next.Done, next.Head); err != nil {
			return err
		}
		j.Changed()
	}
	if lost || next.Retried != was.Retried {
		j.forgetShards()
	}
	j.state.Store(next)
	return nil
}

// Entries returns the entries behind a position, up to another one.
func (j *Journal) Entries(ctx context.Context, behind, last int64) (list []*Entry, err error) {
	if s := j.State(); behind >= s.Done && behind <= last && last <= s.Head {
		return s.Pending[behind-s.Done : last-s.Done], nil
	}
	err = j.onFirst(ctx, func(ctx context.Context, c *backend.Conn) error {
		list, err = readEntries(ctx, c, behind, last)
		return err
	})
	return list, err
}

func readEntries(ctx context.Context, c *backend.Conn, behind, last int64) ([]*Entry, error) {
	rows, err := c.Rows(ctx, fmt.Sprintf("SELECT pg_catalog.encode(body, 'hex') FROM shardproxy.journal WHERE number > %d AND number <= %d ORDER BY number",
		behind, last))
	if err == nil && int64(len(rows)) != last-behind {
		return nil, wire.Errorf("XX001", "the journal of the first shard has %d of the schema changes %d to %d", len(rows), behind+1, last)
	}
	list := make([]*Entry, len(rows))
	for i, row := range rows {
		err = errors.Join(err, decode(row[0], &list[i]))
	}
	return list, err
}

// Pause stops the rollout, or lets it go on. A shard still catches up for a statement that cannot run otherwise.
func (j *Journal) Pause(ctx context.Context, paused bool) error {
	return j.update(ctx, "paused = "+strconv.FormatBool(paused))
}

// Retry has the rollout ask all shards anew, also those that have failed a moment ago or count as done.
func (j *Journal) Retry(ctx context.Context) error { return j.update(ctx, "retries = retries + 1") }

func (j *Journal) update(ctx context.Context, set string) error {
	defer j.Changed()
	return j.onFirst(ctx, func(ctx context.Context, c *backend.Conn) error {
		if _, err := c.Rows(ctx, "UPDATE shardproxy.journal_rollout SET "+set); err != nil {
			return err
		}
		return j.Read(ctx, c)
	})
}

func decode(digits string, into any) error {
	text, err := hex.DecodeString(digits)
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64) // PostgreSQL has written a bigint
	return n
}
