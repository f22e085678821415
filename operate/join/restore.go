package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
)

// If a shard was restored from an older backup, the proxies do not use it: see proxy/backend/restored.go. Restore brings it to the state of the present map:
//
//	look ──► record, fence ──► rows of other shards go ──► rows that a former owner still has come ──► reference tables, sequences ──► proof ──► record ends
//	          \______________________________ all proxies keep clients away ______________________________/
//
// The record is a row in the shard's own table shardproxy.restores (package fence). If a Restore is killed, its record stays open, and the next
// call does all steps again.

// RestoreNote describes rows or another thing that a restored shard lacks, or should not have any more.
type RestoreNote struct {
	What   RestoreKind
	Object string // a key range, a table, a transaction, a node
	Rows   int64  // -1: not known
	Detail string
}

// RestoreKind says what Restore does with the subject of a RestoreNote.
type RestoreKind uint8

const (
	RestoreLost    RestoreKind = iota // nothing: it is not in the backup, and no other shard has it
	RestoreFetched                    // it is copied from its former owner, which still has it
	RestoreDeleted                    // it is deleted, because it has moved to another shard since the backup
	RestoreCopied                     // it is copied from another shard, because all shards have it
	RestoreEnded                      // a transaction that was prepared, or a stream that ran, when the backup was taken: it is ended
	RestoreDiffers                    // nothing: the schema differs, and an operator must change it first
	RestoreNewer                      // nothing: a node has newer data than the backup, and could be promoted instead
)

func (k RestoreKind) String() string {
	return [...]string{"lost", "fetched", "deleted", "copied", "ended", "differs", "newer"}[k]
}

// restoration is the work to bring one shard back. In its addition, new is the restored shard, and old is another shard.
type restoration struct {
	addition
	catalog  *catalog.Catalog
	snap     *topology.Snapshot
	id       topology.ShardID
	behind   bool                // the fence is older than the map
	outdated bool                // the backup is from before the last upgrade
	came     []topology.KeyRange // the ranges that the shard got after the backup
	notes    []RestoreNote
	sharded  []*table
	fetches  []fetch
}

// PlanRestore returns what Restore would do to a shard, and what it could not bring back.
func (j *Joiner) PlanRestore(ctx context.Context, shard string) ([]RestoreNote, error) {
	r, err := j.lookAtRestored(ctx, shard)
	if err != nil {
		return nil, err
	}
	defer r.close()
	return r.notes, nil
}

// Restore brings a shard that was restored from an older backup to the state of the present map. Then the proxies use it again. Restore returns
// that map, and notes of what is left for an operator. It calls note to report its progress. The error is a *Refusal, or an error of Keeper.Apply.
func (j *Joiner) Restore(ctx context.Context, shard string, who catalog.Actor, note func(string)) (*topology.Snapshot, []RestoreNote, error) {
	r, err := j.lookAtRestored(ctx, shard)
	if err != nil {
		return nil, nil, err
	}
	defer r.close()
	r.who = who
	r.note = func(format string, args ...any) { note(fmt.Sprintf(format, args...)) }
	if different := r.notesOf(RestoreDiffers); len(different) > 0 {
		objects := make([]string, len(different))
		for i, d := range different {
			objects[i] = d.Object + " " + d.Detail
		}
		return nil, nil, r.refuseSchema(objects)
	}
	if r.snap, err = r.apply(ctx, topology.BurnEpoch{}); err != nil {
		return nil, nil, err
	}
	if err := r.bringBack(ctx); err != nil {
		return nil, nil, failed("shard "+shard+" is not back yet, and clients are still kept away", err)
	}
	return r.snap, slices.Concat(r.notesOf(RestoreLost), r.notesOf(RestoreNewer)), nil
}

func (r *restoration) refuseSchema(differences []string) error {
	return refuse(notInState,
		"Change it on the shard, by a direct connection: clients are kept away from there. shardctl schema diff tells more. Then repeat the command.",
		"shard %s has another schema than %s: %s", r.shard.Name, r.old.name, some(differences))
}

// bringBack does all steps. After an earlier attempt that has failed, it begins with the first step again.
func (r *restoration) bringBack(ctx context.Context) error {
	if err := fence.BeginRestore(ctx, r.new.query, fence.Restore{Epoch: r.snap.Epoch, Came: r.came}, r.who.User); err != nil {
		return err
	}
	for _, step := range []func(context.Context) error{
		r.endTransactions, r.dropStreams, r.upgradeShard, r.setFence,
		r.deleteForeign, r.fetchRows, r.copyReference, r.passNumbers, r.refreshOwnViews, r.proveRows,
	} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	if err := fence.CopyJournalPosition(ctx, r.old.query, r.new.query); err != nil {
		return err
	}
	return fence.EndRestore(ctx, r.new.query, r.snap.Epoch)
}

// setFence sets the shard's fence to the state that the map says.
func (r *restoration) setFence(ctx context.Context) error {
	st := fence.StateOf(r.snap, r.id)
	st.PlacesNull = true
	set := func() error { return fence.Set(ctx, r.new.query, st, nil) }
	install := func() error { return fence.Install(ctx, r.new.query, st, fence.Tables(r.schema)) }
	if r.behind {
		if err := unlessBusy(ctx, set); err != nil {
			return err
		}
	}
	if err := unlessBusy(ctx, install); err != nil {
		return err
	}
	// The backup may be from before an upgrade. Older proxies must stay away, and unless upgradeShard has run, the upgrade is due again.
	needed := topology.Levels{Needed: r.schema.Levels.Needed, ByOwners: r.schema.Levels.ByOwners}
	if r.outdated {
		needed.Installed = r.schema.Levels.Installed
	}
	if err := unlessBusy(ctx, func() error { return fence.RaiseLevels(ctx, r.new.query, needed) }); err != nil {
		return err
	}
	r.note("its fence is as the map of epoch %d has it", r.snap.Epoch)
	return nil
}

// busyTime is how long unlessBusy waits for a lock. An autovacuum gives way within that time. A session that reads the shard may need as long.
const busyTime = 20 * time.Second

// unlessBusy repeats f while it returns fence.ErrBusy, but for no longer than busyTime.
func unlessBusy(ctx context.Context, f func() error) error {
	for end := time.Now().Add(busyTime); ; _ = sleep.For(ctx, 10*lookAgain) {
		if err := f(); !errors.Is(err, fence.ErrBusy) || ctx.Err() != nil || time.Now().After(end) {
			return err
		}
	}
}

func (r *restoration) copyReference(ctx context.Context) error {
	if r.old == nil {
		return nil
	}
	if err := r.copyAhead(ctx); err != nil {
		return err
	}
	if err := r.sameRows(ctx, r.tables); err != nil {
		return err
	}
	r.note("%d reference tables have the rows of shard %s (%d copied)", len(r.tables), r.old.name, r.copied)
	return nil
}

func (r *restoration) refreshOwnViews(ctx context.Context) error {
	if r.old == nil {
		return nil
	}
	return r.refreshViews(ctx)
}

func (r *restoration) notesOf(kind RestoreKind) (list []RestoreNote) {
	for _, n := range r.notes {
		if n.What == kind {
			list = append(list, n)
		}
	}
	return list
}

func (r *restoration) tell(kind RestoreKind, object string, rows int64, format string, args ...any) {
	r.notes = append(r.notes, RestoreNote{kind, object, rows, fmt.Sprintf(format, args...)})
}

func (r *restoration) close() {
	for _, s := range []*session{r.old, r.new} {
		if s != nil {
			s.close()
		}
	}
}

// claim takes a lock, so that only one proxy at a time brings the shard back.
func (r *restoration) claim(ctx context.Context) error {
	_, err := r.new.query(ctx, "SET LOCAL lock_timeout = '2s'; SELECT pg_advisory_lock(hashtextextended('shardproxy: restore shard', 0))")
	if sqlstate.Is(err, lockNotHad) {
		return refuse(inUse, "Wait for it.", "somebody else is bringing shard %s back", r.shard.Name)
	}
	return err
}

func ranges(list []topology.KeyRange) string {
	texts := make([]string, len(list))
	for i, r := range list {
		texts[i] = r.String()
	}
	return strings.Join(texts[:min(len(texts), 5)], " ")
}
