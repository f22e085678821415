package transaction

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/timelimit"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Prepared is a transaction that waits on a shard for the end of a commit over several shards. For a shard that did not answer, only Err and Shard are set.
type Prepared struct {
	Shard        string
	GID          string
	Owner        string
	Age          time.Duration
	Participants []string // shards, the one that decides first; as far as they are known
	Next         string   // what will become of it
	Err          error
}

const (
	preparedTime    = 5 * time.Second // for one shard
	preparedAtATime = 16              // shards that are asked
)

// decision is a row of shardproxy.commits.
type decision struct {
	aborted      bool
	participants []string
}

// picture is what the shards know of transactions over several of them.
type picture struct {
	cluster   string
	snap      *topology.Snapshot
	list      []Prepared
	decisions map[string]decision // by gid without the shard
	silent    map[string]bool     // shards that did not answer
}

// List looks at all shards for prepared transactions, and gives the oldest first. It changes nothing.
func (r *Recovery) List(ctx context.Context) []Prepared {
	var mu sync.Mutex // guards p
	p := picture{cluster: r.Cluster, snap: r.Snapshot(), decisions: make(map[string]decision), silent: make(map[string]bool)}
	var g errgroup.Group
	g.SetLimit(preparedAtATime)
	for i := range p.snap.Shards {
		shard := &p.snap.Shards[i]
		g.Go(func() error {
			found, decided, err := r.preparedOn(ctx, shard)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				p.silent[shard.Name] = true
				found = []Prepared{{Shard: shard.Name, Err: err}}
			}
			p.list = append(p.list, found...)
			for gid, d := range decided {
				p.decisions[gid] = d
			}
			return nil
		})
	}
	_ = g.Wait() // the functions above return no error
	for i := range p.list {
		if p.list[i].Err == nil {
			p.foresee(&p.list[i])
		}
	}
	slices.SortFunc(p.list, func(a, b Prepared) int {
		return cmp.Or(-cmp.Compare(a.Age, b.Age), cmp.Compare(a.GID, b.GID), cmp.Compare(a.Shard, b.Shard))
	})
	return p.list
}

// preparedOn reads the prepared transactions of one shard, and the decisions that it keeps.
func (r *Recovery) preparedOn(ctx context.Context, shard *topology.Shard) (list []Prepared, decisions map[string]decision, err error) {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(preparedTime))
	defer cancel()
	err = r.Service.OnNode(ctx, r.Watch.Primary(shard), func(query inspect.Query) error {
		rows, err := query(ctx, "SELECT gid, owner, (EXTRACT(epoch FROM pg_catalog.clock_timestamp() - prepared) * 1000)::pg_catalog.int8"+
			" FROM pg_catalog.pg_prepared_xacts WHERE database = pg_catalog.current_database()")
		if err != nil {
			return err
		}
		for _, row := range rows {
			ms, _ := strconv.ParseInt(row[2], 10, 64) // PostgreSQL writes a number
			list = append(list, Prepared{Shard: shard.Name, GID: row[0], Owner: row[1], Age: time.Duration(ms) * time.Millisecond})
		}
		rows, err = query(ctx, decisionsInstalled)
		if err != nil || rows[0][0] != "t" {
			return err
		}
		rows, err = query(ctx, "SELECT gid, aborted, pg_catalog.array_to_string(participants, ',') FROM shardproxy.commits")
		decisions = make(map[string]decision, len(rows))
		for _, row := range rows {
			decisions[row[0]] = decision{aborted: row[1] == "t", participants: strings.Split(row[2], ",")}
		}
		return err
	})
	return list, decisions, err
}

// foresee fills in which shards take part in a transaction, and what Recover will do with it.
func (p *picture) foresee(of *Prepared) {
	gid, first, ours := splitGID(p.cluster, of.GID, of.Shard)
	if !ours {
		of.Next = "nothing: it is none of this cluster's"
		return
	}
	d, decided := p.decisions[gid]
	of.Participants = append(of.Participants, first)
	for _, name := range d.participants {
		if name = participantIn(p.snap, name); name != "" && !slices.Contains(of.Participants, name) {
			of.Participants = append(of.Participants, name)
		}
	}
	for i := range p.list {
		if other := p.list[i].Shard; p.list[i].GID == GIDOn(gid, other) && !slices.Contains(of.Participants, other) {
			of.Participants = append(of.Participants, other)
		}
	}
	slices.Sort(of.Participants[1:])
	_, there := p.snap.ShardByName(first)
	switch {
	case !there:
		of.Next = "nothing: shard " + first + ", which has decided, is not in the map"
		return
	case p.silent[first]:
		of.Next = "wait for shard " + first + ", which has decided"
		return
	case decided && !d.aborted:
		of.Next = "commit"
	default:
		of.Next = "roll back"
	}
	if left := recoverAfter - of.Age; left > 0 {
		of.Next += fmt.Sprintf(" in %d s, if its proxy has not ended it by then", int(left/time.Second)+1)
	}
}
