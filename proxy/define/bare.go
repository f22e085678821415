package define

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router/ddl"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// bare runs a statement that PostgreSQL refuses in a transaction, in waves of shards. If it fails somewhere,
// the error says on which shards. A client may send CREATE or DROP INDEX CONCURRENTLY again: shards that have done it
// are skipped.
func (s *change) bare(ctx context.Context) error {
	shards := s.shards
	r := bareRun{s: s, index: ddl.ReadConcurrently(s.sql)}
	if r.index != nil && r.index.Verb != ddl.Reindex {
		if everywhere, err := r.everywhere(ctx, shards); err != nil {
			return err
		} else if everywhere { // let PostgreSQL say that the index exists, or does not exist
			if err := s.followBare(ctx, nil); err != nil { // the earlier run may have stopped before it updated the global indexes
				return err
			}
			return s.Pass(ctx, shards[0], s.sql)
		}
	}
	snap, width := s.State().Map, min(waveMax, s.WaveWidth())
	if s.t.DDL.Command != "" { // two shards may be on one server under different addresses, and the statement changes the server
		width = 1
	}
	for _, wave := range waves(snap, shards, width) {
		if r.canceled {
			r.left = append(r.left, wave...)
		} else if err := r.runWave(ctx, wave); err != nil {
			return err
		}
	}
	if r.first != nil {
		r.invalidate(ctx)
		return s.followBare(ctx, r.report())
	}
	if err := s.followBare(ctx, nil); err != nil {
		return err
	}
	s.Complete(r.tag)
	return nil
}

// bareRun is one run of such a statement.
type bareRun struct {
	s     *change
	index *ddl.Concurrently // nil: the statement is not about an index, and cannot be continued

	done, failed, left []topology.ShardID // the shards where it has succeeded, has failed, or was not tried
	first              *wire.Error        // the first error of a shard
	tag                string
	canceled           bool
	invalid            []topology.TableName // the index, if a failed CREATE has left it invalid on a shard
}

// everywhere reports whether all shards have done CREATE or DROP INDEX CONCURRENTLY before. It is false if a shard does
// not answer.
func (r *bareRun) everywhere(ctx context.Context, shards []topology.ShardID) (bool, error) {
	for _, shard := range shards {
		found, err := r.find(ctx, shard)
		r.s.Release()
		if err != nil && r.s.ErrorFor(err) == nil {
			return false, err
		}
		if err != nil || (found == nil) != (r.index.Verb == ddl.DropIndex) || found != nil && !found.valid {
			return false, nil
		}
	}
	return true, nil
}

// foundIndex is an index as a shard has it.
type foundIndex struct {
	schema           string
	name, definition string // SQL
	valid, atWork    bool   // atWork: a session is building the index
}

// find looks for the index of CREATE or DROP on a shard. It gives nil if there is none.
func (r *bareRun) find(ctx context.Context, shard topology.ShardID) (*foundIndex, error) {
	which := "i.indexrelid = pg_catalog.to_regclass(" + backend.Literal(r.index.Index) + ")"
	if r.index.Verb == ddl.CreateIndex {
		which = "x.relname = " + backend.Literal(r.index.Name) +
			" AND x.relnamespace = (SELECT t.relnamespace FROM pg_catalog.pg_class t WHERE t.oid = pg_catalog.to_regclass(" +
			backend.Literal(r.index.Table) + "))"
	}
	rows, err := r.s.Query(ctx, shard, "SELECT i.indexrelid::pg_catalog.regclass, pg_catalog.pg_get_indexdef(i.indexrelid), i.indisvalid,"+
		" EXISTS (SELECT FROM pg_catalog.pg_stat_progress_create_index p WHERE p.index_relid = i.indexrelid),"+
		" (SELECT n.nspname FROM pg_catalog.pg_namespace n WHERE n.oid = x.relnamespace)"+
		" FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid WHERE "+which)
	if err != nil || len(rows) == 0 {
		return nil, err
	}
	return &foundIndex{schema: rows[0][4], name: rows[0][0], definition: definition(rows[0][1]), valid: rows[0][2] == "t", atWork: rows[0][3] == "t"}, nil
}

// runWave runs the statement on some shards at the same time, but not on those that have done it before. Its error ends the session's statement at once.
func (r *bareRun) runWave(ctx context.Context, wave []topology.ShardID) error {
	defer r.s.Release()
	var todo []topology.ShardID
	for _, shard := range wave {
		if done, err := r.resume(ctx, shard); !done && err == nil {
			todo = append(todo, shard)
		} else if err := r.note(shard, r.index.Verb, err); err != nil {
			return err
		}
	}
	if r.canceled {
		r.left = append(r.left, todo...)
		return nil
	}
	tag, errs := r.s.Alone(ctx, r.s.sql, todo...)
	for i, err := range errs {
		if r.index != nil && r.index.Verb == ddl.CreateIndex && errors.As(err, new(interface{ Reported() *wire.Error })) { // the shard still answers
			if found, _ := r.find(ctx, todo[i]); found != nil && !found.valid && !found.atWork {
				r.invalid = []topology.TableName{{Schema: found.schema, Name: r.index.Name}}
			}
		}
		if err := r.note(todo[i], tag, err); err != nil {
			return err
		}
	}
	return nil
}

// note notes the outcome on a shard. It returns an error that is not for the client.
func (r *bareRun) note(shard topology.ShardID, tag string, err error) error {
	if err == nil {
		r.done, r.tag = append(r.done, shard), tag
		return nil
	}
	e := r.s.ErrorFor(err)
	if e == nil {
		return err
	}
	r.failed, r.first, r.canceled = append(r.failed, shard), cmp.Or(r.first, e), r.canceled || e.Code == wire.CodeQueryCanceled
	return nil
}

// invalidate makes an index invalid on all shards if its build has failed on one. Migration tools decide by indisvalid, and any shard may answer them.
func (r *bareRun) invalidate(ctx context.Context) {
	if r.invalid == nil || len(r.done) == 0 {
		return
	}
	r.s.Release()
	ctx, end := r.s.UntilCanceled(ctx)
	defer end()
	if r.s.State().Cluster.Uniques().Invalidate(ctx, r.invalid) != nil {
		r.invalid = nil // the error of the statement then says that the shards differ
	}
}

// resume removes what an earlier, failed run of the same statement has left on a shard. done means that the earlier run
// has succeeded there.
func (r *bareRun) resume(ctx context.Context, shard topology.ShardID) (done bool, err error) {
	if r.index == nil {
		return false, nil
	}
	if r.index.Verb == ddl.Reindex {
		return false, r.dropCopies(ctx, shard)
	}
	found, err := r.find(ctx, shard)
	if r.index.Verb == ddl.DropIndex || found == nil || err != nil {
		return err == nil && found == nil && r.index.Verb == ddl.DropIndex, err
	}
	if found.atWork {
		return false, wire.Errorf(wire.CodeObjectInUse, "index %s is being built by another session", found.name).
			WithHint("Send the statement again when that has ended.")
	}
	like, err := r.s.Query(ctx, shard, "CREATE TEMPORARY TABLE "+ddl.LikeTable+" (LIKE "+r.index.Table+"); "+r.index.Like+
		"; SELECT pg_catalog.pg_get_indexdef(indexrelid) FROM pg_catalog.pg_index WHERE indrelid = 'pg_temp."+ddl.LikeTable+"'::pg_catalog.regclass"+
		"; DROP TABLE pg_temp."+ddl.LikeTable)
	switch {
	case err != nil:
		return false, err
	case len(like) != 1 || definition(like[0][0]) != found.definition:
		return false, wire.Errorf("42P07", "there is an index %s with another definition", found.name).
			WithHint("Give the new one another name, or drop the old one.")
	case found.valid:
		return true, nil
	}
	_, err = r.s.Query(ctx, shard, "DROP INDEX CONCURRENTLY "+found.name)
	return false, err
}

// definition gives the part of an index definition, as pg_get_indexdef writes it, that does not depend on the names of
// the index and its table.
func definition(def string) string {
	head, what, _ := strings.Cut(def, " USING ")
	return fmt.Sprint(strings.HasPrefix(head, "CREATE UNIQUE "), what)
}

// dropCopies drops the invalid copies of indexes that a failed REINDEX CONCURRENTLY has left.
func (r *bareRun) dropCopies(ctx context.Context, shard topology.ShardID) error {
	of := "true"
	switch {
	case r.index.Table != "":
		of = "i.indrelid = pg_catalog.to_regclass(" + backend.Literal(r.index.Table) + ")"
	case r.index.Index != "":
		of = "i.indrelid = (SELECT o.indrelid FROM pg_catalog.pg_index o WHERE o.indexrelid = pg_catalog.to_regclass(" + backend.Literal(r.index.Index) + "))"
	}
	copies, err := r.s.Query(ctx, shard,
		"SELECT i.indexrelid::pg_catalog.regclass FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid"+
			" WHERE NOT i.indisvalid AND x.relkind = 'i' AND x.relname ~ '_cc(new|old)[0-9]*$'"+
			" AND x.relnamespace <> 'pg_toast'::pg_catalog.regnamespace AND "+of+
			" AND NOT EXISTS (SELECT FROM pg_catalog.pg_stat_progress_create_index p WHERE p.relid = i.indrelid)")
	for i := 0; i < len(copies) && err == nil; i++ {
		_, err = r.s.Query(ctx, shard, "DROP INDEX CONCURRENTLY "+copies[i][0])
	}
	return err
}

// report gives the first error, with the shards where the statement was done, has failed, or was not tried.
func (r *bareRun) report() error {
	e := r.first
	if len(r.done) == 0 && len(r.left) == 0 {
		return e
	}
	slices.Sort(r.done)
	e.Detail = strings.TrimSpace(fmt.Sprintf("%s\nFailed on: %s. Done on: %s.", e.Detail, r.s.State().Map.NamesOf(r.failed), r.s.State().Map.NamesOf(r.done)))
	if len(r.left) > 0 {
		e.Detail += " Not tried on: " + r.s.State().Map.NamesOf(r.left) + "."
	}
	if r.invalid != nil {
		return e.WithHint("The index is invalid. Remove the cause and send the statement again, or drop the index.")
	}
	e.Hint = "The shards differ now. Remove the cause and send the statement again"
	if r.index != nil && r.index.Verb != ddl.Reindex {
		e.Hint += ": it goes on where it has failed"
	}
	e.Hint += "."
	return e
}

// followBare is followIndexes for a statement that has run outside of a transaction: CREATE INDEX CONCURRENTLY, DROP INDEX CONCURRENTLY and REINDEX.
// Other clients may write the table. failed is the error of the statement. If there is an error, a new index is left invalid on all shards:
// else it would hold on each shard by itself.
func (s *change) followBare(ctx context.Context, failed error) error {
	t := s.t
	if !t.DDL.GlobalIndexes || failed != nil && (len(t.Tables) == 0 || t.DDL.Index == "" || !isDuplicate(failed)) {
		return failed
	}
	var made []topology.TableName
	note := func(table topology.TableName, index string) (isNew bool) {
		was := s.planned().Tables[table]
		isNew = was != nil && !slices.ContainsFunc(was.Uniques, func(u topology.Unique) bool { return u.Name == index })
		if name := (topology.TableName{Schema: table.Schema, Name: index}); isNew && !slices.Contains(made, name) {
			made = append(made, name)
		}
		return isNew
	}
	if failed == nil {
		failed = s.buildBare(ctx, nil, func(x globalindex.Index) bool {
			if t.DDL.Index != "" && t.DDL.Index != x.Unique.Name || len(t.Tables) > 0 && x.Table.TableName != t.Tables[0].TableName {
				return false
			}
			return note(x.Table.TableName, x.Unique.Name) || len(t.Tables) > 0 && t.DDL.Index != ""
		})
	} else {
		note(t.Tables[0].TableName, t.DDL.Index)
	}
	if failed == nil || len(made) == 0 {
		return failed
	}
	if err := s.State().Cluster.Uniques().Invalidate(ctx, made); err != nil {
		if e := s.ErrorFor(failed); e != nil {
			return e.WithHint("The index may hold on each shard by itself. Drop it, or remove the cause and run: shardctl unique build")
		}
	}
	return failed
}

func isDuplicate(err error) bool {
	var e *wire.Error
	return errors.As(err, &e) && e.Code == wire.CodeUniqueViolation
}

// buildBare runs some statements on all shards, and then writes the entries of the wanted indexes. A value that several rows have is an error.
func (s *change) buildBare(ctx context.Context, first []string, wanted func(globalindex.Index) bool) error {
	ctx, end := s.UntilCanceled(ctx)
	defer end()
	results, err := s.State().Cluster.Uniques().Follow(ctx, wanted, first...)
	failed := err != nil || slices.ContainsFunc(results, func(r globalindex.Result) bool { return r.Err != nil })
	if failed && context.Cause(ctx) == backend.ErrCanceled {
		return backend.ErrCanceled
	}
	if err != nil {
		return err
	}
	for i := range results {
		r := &results[i]
		if r.Err != nil {
			return r.Err
		}
		if len(r.Problems) > 0 {
			e := wire.Errorf(wire.CodeUniqueViolation, "could not create unique index \"%s\"", r.Unique.Name)
			e.Schema, e.Table, e.Constraint = r.Table.Schema, r.Table.Name, r.Unique.Name
			if e.Detail, err = s.State().Cluster.Uniques().Duplicated(ctx, r); err != nil {
				return err
			}
			return e
		}
	}
	return nil
}
