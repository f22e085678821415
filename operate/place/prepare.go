package place

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// prepare makes the new tables, and the logs.
func (r *run) prepare(ctx context.Context) error {
	statements := []string{"CREATE SCHEMA " + topology.PlaceSchema + " AUTHORIZATION " + r.pairs[0].Owner}
	if !r.hides() { // if a client gives a row another owner, the rows in the new tables that are co-located with it follow, by the client's rights
		statements = append(statements, "GRANT USAGE ON SCHEMA "+topology.PlaceSchema+" TO PUBLIC")
	}
	for _, p := range r.pairs {
		statements = append(statements, r.createSQL(p)...)
		statements = append(statements, createLike(p.log, own(p.Name), p.Key))
	}
	for _, shard := range r.was.Shards {
		for _, p := range r.pairs {
			statements = append(statements, onShard(shard, "DO "+topology.Literal("BEGIN "+p.logSQL()+"; END")))
		}
		if slices.ContainsFunc(r.pairs, func(p *pair) bool { return p.Hidden }) {
			statements = append(statements, onShard(shard, "DO "+topology.Literal("BEGIN "+readHiddenSQL+"; END")))
		}
	}
	return r.runEach(ctx, statements)
}

// createSQL makes a new table. As in a dump, each partition is a table of its own first: so its indexes and constraints keep their names.
func (r *run) createSQL(p *pair) (statements []string) {
	var to topology.Placement
	switch {
	case p.home != nil: // a reference table would join its parent by itself, and other proxies would not know at once
		to.Key = p.home.Columns[0]
	case p == r.pairs[0]:
		to = r.To
	}
	for _, t := range p.tables() {
		next := own(t.Name)
		create := "CREATE TABLE " + next + " (LIKE " + t.name.SQL() +
			" INCLUDING DEFAULTS INCLUDING GENERATED INCLUDING STORAGE INCLUDING COMPRESSION INCLUDING COMMENTS)"
		if t.PartitionBy != "" {
			create += " PARTITION BY " + t.PartitionBy
		}
		statements = slices.Concat(statements, []string{create, "ALTER TABLE " + next + " OWNER TO " + t.Owner, to.AlterTable(next)}, t.Early, t.Grants)
	}
	for _, t := range p.tables() {
		for _, part := range p.parts {
			if slices.Contains(t.Partitions, part.name) {
				statements = append(statements, "ALTER TABLE "+own(t.Name)+" ATTACH PARTITION "+own(part.Name)+" "+part.Bound)
			}
		}
	}
	if p.home == nil {
		return statements
	}
	settle := []string{"ALTER TABLE " + own(p.Name) + p.home.add(), topology.Placement{Parent: to.Key}.AlterTable(own(p.Name))}
	if parent := p.home.Parent; p.home.ParentHidden && !r.replaces(parent) { // in one transaction: in between, the foreign key may lead to other shards
		return append(statements, force(parent.SQL(), false)+"; "+strings.Join(settle, "; ")+"; "+force(parent.SQL(), true))
	}
	return append(statements, settle...)
}

// runEach runs each statement in a transaction of its own, so that it keeps its locks no longer than it must.
func (r *run) runEach(ctx context.Context, statements []string) error {
	for _, sql := range statements {
		if err := patiently(ctx, patience, func() error { return r.conn.exec(ctx, sql) }); err != nil {
			return err
		}
	}
	return nil
}

// hides reports whether one of the tables has row level security, which the new ones get only in the end.
func (r *run) hides() bool {
	return slices.ContainsFunc(r.tables(), func(t *table) bool { return t.Hides })
}

// logSQL has a shard log the keys of the rows that change there. TRUNCATE is a row of NULLs.
//
// A row of the new table is logged, too, when it follows its parent to another shard:
// a DELETE of copyChanged that runs at that moment finds the row on neither shard.
func (p *pair) logSQL() string {
	old, now := names("OLD.", p.Key), names("NEW.", p.Key)
	body := fmt.Sprintf(`BEGIN
		IF TG_OP <> 'INSERT' THEN
			INSERT INTO %[1]s VALUES (%[2]s);
		END IF;
		IF TG_OP = 'INSERT' OR TG_OP = 'UPDATE' AND record_image_ne(ROW(%[2]s), ROW(%[3]s)) THEN
			INSERT INTO %[1]s VALUES (%[3]s);
		END IF;
		RETURN NULL;
	END`, p.log, old, now)
	sql := fmt.Sprintf(`CREATE FUNCTION %[1]s() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %[2]s;
		CREATE TRIGGER shardproxy_log AFTER INSERT OR UPDATE OR DELETE ON %[3]s FOR EACH ROW EXECUTE FUNCTION %[1]s();
		CREATE TRIGGER shardproxy_log AFTER INSERT ON %[4]s FOR EACH ROW WHEN (pg_catalog.current_setting(%[5]s, true) <> '') EXECUTE FUNCTION %[1]s()`,
		p.log, topology.Literal(body), p.name.SQL(), own(p.Name), topology.Literal(fence.MoveSetting))
	for _, t := range p.tables() { // ALWAYS: also for moves, and for other sessions with session_replication_role = replica
		sql += fmt.Sprintf(`; CREATE TRIGGER shardproxy_log_truncate AFTER TRUNCATE ON %[2]s EXECUTE FUNCTION %[1]s();
			ALTER TABLE ONLY %[2]s ENABLE ALWAYS TRIGGER shardproxy_log, ENABLE ALWAYS TRIGGER shardproxy_log_truncate`, p.log, t.name.SQL())
	}
	return sql
}

// noteTime is how often the user hears how far a step is.
const noteTime = 2 * time.Second
