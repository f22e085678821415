package place

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
)

var errUnsure = errors.New("see by shardctl tables whether the rows have their new place, as COMMIT has failed")

// exchange puts the new tables in the place of the old ones, in one transaction. Clients wait meanwhile.
func (r *run) exchange(ctx context.Context) error {
	before := make([]map[string]bool, len(r.pairs))
	for i, p := range r.pairs {
		before[i] = maps.Clone(p.changed)
	}
	began := time.Now()
	if err := r.exchangeHeld(ctx); err != nil {
		for i, p := range r.pairs { // the logs get their rows back
			p.changed = before[i]
		}
		if contended(err) {
			r.Progress("the tables are busy: " + err.Error())
		}
		_ = r.conn.exec(ctx, "ROLLBACK") // if the session is lost, the next step says so
		return err
	}
	if err := r.conn.exec(ctx, "COMMIT"); err != nil {
		return fmt.Errorf("%w: %v", errUnsure, err) //nolint:errorlint // it must not be tried again
	}
	r.Progress(fmt.Sprintf("the rows of %s are at their new place; clients have waited %.1f s; the way back: shardctl table place %[1]s %[3]s",
		r.Table, time.Since(began).Seconds(), flag(r.was.placement(r.Table))))
	return nil
}

func (r *run) exchangeHeld(ctx context.Context) error {
	if err := r.conn.exec(ctx, "BEGIN", holdSQL(r.Table), "SET LOCAL lock_timeout = '500ms'"); err != nil {
		return err
	}
	if err := r.unchanged(ctx); err != nil {
		return err
	}
	for more := true; more; {
		var err error
		if _, more, err = r.readLogs(ctx); err != nil {
			return err
		}
	}
	if err := r.copyChanged(ctx); err != nil {
		return err
	}
	return r.conn.exec(ctx, r.exchangeSQL()...)
}

// holdSQL is the statement after which only the transaction uses a table, its children, and the tables that a foreign key connects with them.
func holdSQL(table topology.TableName) string {
	return "ALTER TABLE " + table.SQL() + " SET (shardproxy.hold)"
}

// unchanged returns an error if the servers or the definitions of the tables are not as in the beginning.
func (r *run) unchanged(ctx context.Context) error {
	cluster, err := r.Cluster()
	if err != nil {
		return err
	}
	if started, err := r.servers(ctx, cluster); err != nil {
		return err
	} else if !slices.Equal(started, r.started) {
		return errors.New("a shard has come or gone meanwhile, or has another server, or was restarted")
	}
	now, err := r.read(ctx, cluster)
	if err != nil {
		return err
	}
	for i, p := range r.pairs {
		if len(now) != len(r.pairs) || !reflect.DeepEqual(now[i].tables(), p.tables()) {
			return fmt.Errorf("the definition of %s was changed meanwhile", p.name)
		}
	}
	return nil
}

// exchangeSQL gives the statements of the exchange. Most foreign keys are not checked yet: see cleanUp.
func (r *run) exchangeSQL() []string {
	list, forced, unchecked := r.foreignKeysSQL()
	var old []string
	for _, p := range r.pairs {
		list, old = append(list, r.commentSQL(p.home)...), append(old, p.name.SQL())
	}
	for _, t := range r.tables() {
		list = slices.Concat(list, t.Late, t.Leave)
	}
	list = append(list, "DROP TABLE "+strings.Join(old, ", "))
	for _, t := range r.tables() {
		list = append(list, "ALTER TABLE "+own(t.Name)+" SET SCHEMA "+topology.Identifier(t.name.Schema))
	}
	for _, t := range r.tables() {
		if list = append(list, t.Arrive...); t.Forces {
			forced = append(forced, t.name)
		}
	}
	list = append(list, "DROP SCHEMA "+topology.PlaceSchema+" CASCADE", r.Statement())
	for _, name := range forced {
		list = append(list, force(name.SQL(), true))
	}
	if len(unchecked) == 0 {
		return list
	}
	note, _ := json.Marshal(unchecked) // it has only strings
	return append(list, "CREATE SCHEMA "+topology.PlaceSchema, "COMMENT ON SCHEMA "+topology.PlaceSchema+" IS "+topology.Literal(string(note)))
}

// foreignKeysSQL returns the statements that give the new tables their foreign keys. forced lists the other tables on which these statements switch off FORCE
// ROW LEVEL SECURITY. unchecked lists the foreign keys that are NOT VALID only for now.
func (r *run) foreignKeysSQL() (list []string, forced []topology.TableName, unchecked []constraint) {
	show := func(name topology.TableName, hidden bool) {
		if hidden && !r.replaces(name) && !slices.Contains(forced, name) {
			list, forced = append(list, force(name.SQL(), false)), append(forced, name)
		}
	}
	for _, f := range r.foreignKeys() {
		show(f.Child, f.ChildHidden)
		show(f.Parent, f.ParentHidden)
		alter, drop := "ALTER TABLE "+r.latest(f.Child), " DROP CONSTRAINT "+topology.Identifier(f.Name)
		switch {
		case r.replaces(f.Child):
		case f.Partitioned: // the proxy takes a new foreign key for it only by itself
			list = append(list, alter+drop)
		default:
			alter += drop + ","
		}
		if alter += f.add(); !f.checkedAtOnce() {
			alter += " NOT VALID"
		}
		if f.Valid && !f.checkedAtOnce() {
			unchecked = append(unchecked, constraint{f.Child, f.Name})
		}
		list = append(append(list, alter), r.commentSQL(f)...)
	}
	return list, forced, unchecked
}

// commentSQL gives a new foreign key the comment of the old one. f may be nil.
func (r *run) commentSQL(f *foreignKey) []string {
	if f == nil || f.Comment == "" {
		return nil
	}
	return []string{"COMMENT ON CONSTRAINT " + topology.Identifier(f.Name) + " ON " + r.latest(f.Child) + " IS " + f.Comment}
}

// constraint names a foreign key.
type constraint struct {
	Table topology.TableName
	Name  string
}

// cleanUp removes topology.PlaceSchema. After an exchange, the comment of that schema names the foreign keys that are still to be checked, so a crash does not
// leave them NOT VALID for good. Clients go on while they are checked.
func (c conn) cleanUp(ctx context.Context) error {
	rows, err := c.rows(ctx, "SELECT pg_catalog.obj_description(oid, 'pg_namespace') FROM pg_catalog.pg_namespace WHERE nspname = '"+topology.PlaceSchema+"'")
	if err != nil || len(rows) == 0 {
		return err
	}
	var unchecked []constraint
	_ = json.Unmarshal([]byte(rows[0][0]), &unchecked) // before the exchange there is no comment
	var violated error
	for _, f := range unchecked {
		sql := "ALTER TABLE " + f.Table.SQL() + " VALIDATE CONSTRAINT " + topology.Identifier(f.Name)
		err := patiently(ctx, patience, func() error { return c.exec(ctx, "SET lock_timeout = 0", sql) })
		if err == nil || sqlstate.Is(err, "42P01", "42704") { // somebody has dropped it
			continue
		}
		if err = fmt.Errorf("the rows have their new place, but this is still to be run: %s: %w", sql, err); !sqlstate.Is(err, "23503") {
			return err
		}
		violated = errors.Join(violated, err) // another attempt would not help
	}
	return errors.Join(violated, patiently(ctx, patience, func() error {
		return c.exec(ctx, "SET lock_timeout = '"+lockTime+"'", "DROP SCHEMA IF EXISTS "+topology.PlaceSchema+" CASCADE")
	}))
}
