package place

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"shardproxy/internal/sqlstate"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// prepare makes the new tables, and the logs.
func (r *run) prepare(ctx context.Context) error {
	statements := []string{"CREATE SCHEMA " + topology.PlaceSchema + " AUTHORIZATION " + r.pairs[0].Owner}
	if !r.hides() { // if a client gives a row another owner, the rows in the new tables that are co-located with it follow, by the client's rights
		statements = append(statements, "GRANT USAGE ON SCHEMA "+topology.PlaceSchema+" TO PUBLIC")
	}
	for i, p := range r.pairs {
		next, key := own(p.Name), ""
		if p.home != nil { // a reference table would join its parent by itself, and other proxies would not know at once
			key = p.home.Columns[0]
		}
		statements = append(statements,
			"CREATE TABLE "+next+" (LIKE "+p.name.SQL()+" INCLUDING DEFAULTS INCLUDING GENERATED INCLUDING STORAGE INCLUDING COMPRESSION INCLUDING COMMENTS)",
			"ALTER TABLE "+next+" OWNER TO "+p.Owner, topology.Placement{Key: key}.AlterTable(next))
		statements = slices.Concat(statements, p.Early, p.Grants)
		switch {
		case p.home != nil:
			statements = append(statements, "ALTER TABLE "+next+p.home.add(), topology.Placement{Parent: key}.AlterTable(next))
		case i == 0:
			statements = append(statements, topology.Placement{Key: r.To.Key}.AlterTable(next))
		}
		statements = append(statements, createLike(p.log, p.name.SQL(), p.Key))
	}
	for _, p := range r.pairs {
		for _, shard := range r.was.Shards {
			statements = append(statements, onShard(shard, "DO "+topology.Literal("BEGIN "+p.logSQL()+"; END")))
		}
	}
	return r.runEach(ctx, statements)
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
	return slices.ContainsFunc(r.pairs, func(p *pair) bool { return p.Hides })
}

// logSQL has a shard log the keys of the rows that change there. TRUNCATE is a row of NULLs.
//
// A row of the new table is logged, too, when it follows its parent to another shard: a DELETE of copyChanged that runs at that moment finds the row on neither shard.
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
	return fmt.Sprintf(`CREATE FUNCTION %[1]s() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %[2]s;
		CREATE TRIGGER shardproxy_log AFTER INSERT OR UPDATE OR DELETE ON %[3]s FOR EACH ROW EXECUTE FUNCTION %[1]s();
		CREATE TRIGGER shardproxy_log_truncate AFTER TRUNCATE ON %[3]s EXECUTE FUNCTION %[1]s();
		CREATE TRIGGER shardproxy_log AFTER INSERT ON %[4]s FOR EACH ROW WHEN (pg_catalog.current_setting(%[5]s, true) <> '') EXECUTE FUNCTION %[1]s()`,
		p.log, topology.Literal(body), p.name.SQL(), own(p.Name), topology.Literal(fence.MoveSetting))
}

// bringKeys has the shards get the keys that foreign keys will need, so that few are missing in the exchange. For each foreign key that may lead to other shards, a table
// refers to the same parent. It gets the values of the rows, and loses them before they are checked: the keys stay.
func (r *run) bringKeys(ctx context.Context, reader conn) error {
	for i, f := range r.foreignKeys() {
		if r.staysOnShard(f) {
			continue
		}
		r.Progress("each shard gets the keys for foreign key " + strconv.Quote(f.Name))
		name, columns := own("keys "+strconv.Itoa(i+1)), names("", f.Columns)
		err := r.runEach(ctx, []string{
			createLike(name, f.Child.SQL(), f.Columns),
			"ALTER TABLE " + name + " ADD FOREIGN KEY (" + names("", numbered(len(f.Columns))) + ") REFERENCES " + r.latest(f.Parent) + " (" + names("", f.To) + ") DEFERRABLE INITIALLY DEFERRED",
		})
		if err != nil {
			return err
		}
		seen := make(map[string]bool)
		err = reader.inBatches(ctx, "SELECT '', "+columns+" FROM "+f.Child.SQL()+" WHERE ("+columns+") IS NOT NULL", func(rows []row) error {
			if len(seen) > seenMax {
				clear(seen)
			}
			rows = slices.DeleteFunc(rows, func(r row) bool {
				was := seen[r.line]
				seen[r.line] = true
				return was
			})
			return r.refer(ctx, name, rows)
		})
		if err != nil && !sqlstate.Is(err, "42501") { // row level security: then the exchange brings the keys
			return err
		}
	}
	return nil
}

// seenMax is how many keys are remembered, so that they are not sent again.
const seenMax = 1 << 20

// refer has a table refer to some keys for a moment. If clients are in the way, the keys are left to the exchange.
func (r *run) refer(ctx context.Context, table string, rows []row) error {
	if len(rows) == 0 {
		return nil
	}
	err := r.conn.exec(ctx, "BEGIN")
	if err == nil {
		err = r.conn.copyIn(ctx, table, rows)
	}
	if err == nil {
		err = r.conn.exec(ctx, "DELETE FROM "+table, "COMMIT")
	}
	if outdated(err) {
		return r.conn.exec(ctx, "ROLLBACK")
	}
	return err
}

// staysOnShard reports whether a foreign key will be a plain one. A wrong answer only costs time.
func (r *run) staysOnShard(f *foreignKey) bool {
	key := func(name topology.TableName) string {
		switch {
		case r.pairOf(name) != nil && !r.To.Kind().ByKey():
			return ""
		case name == r.Table:
			return r.To.Key + r.To.Parent
		}
		return r.was.Keys[name]
	}
	at := slices.Index(f.To, key(f.Parent))
	return !topology.Placement{Key: key(f.Parent)}.Kind().ByKey() || at >= 0 && f.Columns[at] == key(f.Child)
}

// noteTime is how often the user hears how far a step is.
const noteTime = 2 * time.Second
