package join

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/fingerprint"
	"shardproxy/topology/inspect"
)

// fetch describes rows that a restored shard gets from their former owner.
type fetch struct {
	from   topology.Shard
	ranges []topology.KeyRange
}

// lookAtRestored compares a shard with the map and with the others. It changes nothing.
func (j *Joiner) lookAtRestored(ctx context.Context, name string) (*restoration, error) {
	r := &restoration{addition: addition{Joiner: j, note: func(string, ...any) {}}, catalog: j.Keeper.Catalog(), snap: j.Keeper.Snapshot()}
	var there bool
	if r.id, there = r.snap.ShardByName(name); !there {
		return nil, refuse(undefined, "SHOW SHARDS lists them.", "shard \"%s\" does not exist", name)
	}
	r.shard = r.snap.Shards[r.id]
	var err error
	if r.new, err = j.open(ctx, name, r.shard.Nodes[0]); err != nil {
		return nil, unreachable("shard "+name, err)
	}
	if err = r.look(ctx); err != nil {
		r.close()
		return nil, failed("shard "+name+" cannot be looked at", err)
	}
	return r, nil
}

func (r *restoration) look(ctx context.Context) error {
	f, err := r.new.facts(ctx)
	if err != nil {
		return err
	}
	if f.recovery {
		return refuse(notInState, "Wait for its recovery to end, or promote it: pg_promote().", "the server of shard %s is still in recovery", r.shard.Name)
	}
	if err := r.claim(ctx); err != nil {
		return err
	}
	if err := r.isRestored(ctx); err != nil {
		return err
	}
	if err := r.openOther(ctx); err != nil {
		return err
	}
	from := cmp.Or(r.old, r.new)
	if r.schema, err = inspect.LoadSchemaAlone(ctx, from.query, r.snap.Rules); err != nil {
		return err
	}
	if r.old == nil {
		r.asReplica = fence.ReplicaSQL(true)
	} else if err := r.pastTriggers(ctx, tablesOf(r.schema, topology.OnEvery)); err != nil {
		return err
	}
	r.tables, r.sharded = tablesOf(r.schema, topology.OnEvery), tablesOf(r.schema, topology.OnOwner)
	for _, part := range []func(context.Context) error{r.lookAtReplicas, r.lookAtRanges, r.lookAtLevel, r.lookAtSchema, r.lookAtTransactions} {
		if err := part(ctx); err != nil {
			return err
		}
	}
	if len(r.notesOf(RestoreDiffers)) > 0 {
		return nil // its tables may lack columns, so no query for its rows would be sure to work
	}
	if err := r.lookAtForeign(ctx); err != nil {
		return err
	}
	return r.lookAtReference(ctx)
}

// epochsLooked is how many epochs lookAtRestored goes back, to find out when the backup was taken.
const epochsLooked = 10_000

// isRestored returns an error if the shard lacks nothing.
func (r *restoration) isRestored(ctx context.Context) error {
	last, err := fence.LastRestore(ctx, r.new.query)
	if err != nil {
		return err
	}
	st, fenced, err := fence.Read(ctx, r.new.query)
	switch {
	case err != nil:
		return err
	case fenced && st.Shard != r.shard.Name:
		return &fence.OtherShardError{Shard: r.shard.Name, Found: st.Shard}
	case fenced:
		if behind := fence.BehindMap(r.snap, r.id, st); behind != nil {
			r.behind, r.came = true, behind.Came
		}
	}
	if !last.Ended { // an earlier attempt has not ended, and may have set the fence already
		owned := fence.StateOf(r.snap, r.id).Owned
		r.came = fence.Union(r.came, fence.Without(last.Came, fence.Without(last.Came, owned)))
	}
	keptOut := r.Examine(ctx, r.shard.Name)
	if !r.behind && keptOut == nil && (last.Epoch == 0 || last.Ended) {
		return refuse(notInState, "SHOW NODES names the shards that were restored from an older backup.",
			"shard %s has not been restored from an older backup: nothing is to be brought back", r.shard.Name)
	}
	taken := ""
	if fenced {
		taken = fmt.Sprintf(", at epoch %d of the map or later", st.Epoch)
		log, err := r.catalog.Log(ctx, epochsLooked)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(log, func(e catalog.LogEntry) bool { return e.Epoch == st.Epoch }); i >= 0 {
			taken += " (" + log[i].At.UTC().Format(time.DateTime) + " UTC)"
		}
	}
	r.tell(RestoreLost, "", -1, "what clients have written to the shard since the backup was taken%s", taken)
	return nil
}

// openOther connects to another shard, whose schema and reference tables are right.
func (r *restoration) openOther(ctx context.Context) error {
	for _, s := range r.snap.Shards {
		if s.Name != r.shard.Name && s.State != topology.ShardJoining && r.KeptOut(s.Name) == nil {
			r.others = append(r.others, s)
		}
	}
	sound := slices.IndexFunc(r.others, func(s topology.Shard) bool { return r.Examine(ctx, s.Name) == nil }) // several may have been restored at the same time
	if sound < 0 {
		if len(r.snap.Shards) > 1 {
			return refuse(notInState, "Bring another shard back first, or make one sound: SHOW NODES.", "no other shard is sound that has the reference tables")
		}
		return nil
	}
	var err error
	other := r.others[sound]
	if r.old, err = r.open(ctx, other.Name, other.Nodes[0]); err != nil {
		return unreachable("shard "+other.Name, err)
	}
	return nil
}

// lookAtReplicas looks for a node of the shard that has newer data than the backup.
func (r *restoration) lookAtReplicas(ctx context.Context) error {
	now, err := inspect.AskStanding(ctx, r.new.query)
	if err != nil {
		return err
	}
	for _, node := range r.shard.Nodes[1:] {
		s, err := r.open(ctx, r.shard.Name, node)
		if err != nil {
			continue // it may be down
		}
		has, err := inspect.AskStanding(ctx, s.query)
		s.close()
		if err == nil && has.System == now.System && has.Position > now.Position {
			r.tell(RestoreNewer, node.String(), -1, "this node has %d bytes of the log more: "+
				"if nothing was written since, promote it instead, and make the restored server its replica", uint64(has.Position-now.Position))
		}
	}
	return nil
}

// hasRows has the phases of a move in which the former owner still has all rows.
var hasRows = []string{"flipped", "released", "verified", "failed-verification", "soak"}

// lookAtRanges finds out which shard still has the rows of the key ranges that came to this shard after the backup.
func (r *restoration) lookAtRanges(ctx context.Context) error {
	if len(r.came) == 0 {
		return nil
	}
	moves, err := r.catalog.LoadMoves(ctx, true)
	if err != nil {
		return err
	}
	missing := r.came
	for _, m := range slices.Backward(moves) {
		var state struct {
			Reverse bool  `json:"reverse"`
			Rows    int64 `json:"rows"`
		}
		if err := json.Unmarshal(m.State, &state); err != nil {
			return fmt.Errorf("move %d of the journal: %w", m.ID, err)
		}
		from, to := m.Source, m.Target
		if state.Reverse {
			from, to = to, from
		}
		if to != r.shard.Name || m.Flipped == 0 {
			continue
		}
		left := fence.Without(missing, m.Ranges)
		these := fence.Without(missing, left)
		if len(these) == 0 {
			continue
		}
		missing = left
		id, there := r.snap.ShardByName(from)
		if there && slices.Contains(hasRows, m.Phase) && r.Examine(ctx, from) == nil {
			r.fetches = append(r.fetches, fetch{r.snap.Shards[id], these})
			r.tell(RestoreFetched, ranges(these), state.Rows, "came from shard %s by move %d at epoch %d, and is still there", from, m.ID, m.Flipped)
			continue
		}
		r.tell(RestoreLost, ranges(these), state.Rows, "came from shard %s by move %d at epoch %d, and was deleted there: "+
			"restore a later backup of shard %s, or take these rows from a backup of shard %s that is older than the move",
			from, m.ID, m.Flipped, r.shard.Name, from)
	}
	if len(missing) > 0 {
		r.tell(RestoreLost, ranges(missing), -1, "came to the shard after the backup, and the journal does not say from where")
	}
	return nil
}

func (r *restoration) lookAtSchema(ctx context.Context) error {
	if r.old == nil {
		return nil
	}
	differences, err := r.differences(ctx, func(d fingerprint.Difference) bool { return r.outdated && upgradeMayMend(d) })
	for _, d := range differences {
		r.tell(RestoreDiffers, "schema", -1, "%s", d)
	}
	return err
}

// preparedSQL lists the prepared transactions of the database.
const preparedSQL = "SELECT gid, prepared FROM pg_prepared_xacts WHERE database = current_database() ORDER BY prepared, gid"

func (r *restoration) lookAtTransactions(ctx context.Context) error {
	rows, err := r.new.query(ctx, preparedSQL)
	for _, row := range rows {
		r.tell(RestoreEnded, row[0], -1, "a transaction that was prepared at %s: committed if its first shard has recorded so, else rolled back", row[1])
	}
	return err
}

// notOwned is SQL for the rows of t that belong to other shards.
func (r *restoration) notOwned(t *table) string {
	owned := fence.StateOf(r.snap, r.id).Owned
	if len(owned) == 0 {
		return "true"
	}
	return "NOT (" + string(topology.AppendInRanges(nil, t.hash, owned)) + ")"
}

func (r *restoration) lookAtForeign(ctx context.Context) error {
	for _, t := range r.sharded {
		n, err := r.new.number(ctx, "SELECT count(*) FROM "+t.from+" t WHERE "+r.notOwned(t))
		if err != nil {
			return fmt.Errorf("table %v: %w", t.TableName, err)
		}
		if n > 0 {
			r.tell(RestoreDeleted, t.String(), n, "of keys that other shards own")
		}
	}
	return nil
}

func (r *restoration) lookAtReference(ctx context.Context) error {
	if r.old == nil {
		return nil
	}
	for _, t := range r.tables {
		if err := t.size(ctx, r.old, r.new); err != nil {
			return err
		}
		there, here, err := r.sumsOfBoth(ctx, t)
		if err != nil {
			return fmt.Errorf("table %v: %w", t.TableName, err)
		}
		if maps.Equal(there, here) {
			continue
		}
		n, err := r.old.number(ctx, "SELECT count(*) FROM "+t.from+" t")
		if err != nil {
			return err
		}
		r.tell(RestoreCopied, t.String(), n, "has other rows than on shard %s", r.old.name)
	}
	return nil
}

// number is query for a result that is one number.
func (s *session) number(ctx context.Context, sql string) (int64, error) {
	rows, err := s.column(ctx, sql)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(strings.Join(rows, ""), 10, 64)
}
