package place

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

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
	r.Progress(fmt.Sprintf("the rows of %s are at their new place; clients have waited %.1f s; the way back: shardctl table place %[1]s %[3]s", r.Table, time.Since(began).Seconds(), flag(r.was.placement(r.Table))))
	return nil
}

func (r *run) exchangeHeld(ctx context.Context) error {
	if err := r.conn.exec(ctx, "BEGIN", "ALTER TABLE "+r.Table.SQL()+" SET (shardproxy.hold)", "SET LOCAL lock_timeout = '500ms'"); err != nil {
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
		if len(now) != len(r.pairs) || !reflect.DeepEqual(now[i].table, p.table) {
			return fmt.Errorf("the definition of %s was changed meanwhile", p.name)
		}
	}
	return nil
}

// exchangeSQL gives the statements of the exchange. Foreign keys are not checked yet: see validate.
func (r *run) exchangeSQL() (list []string) {
	comment := func(f *foreignKey) {
		if f != nil && f.Comment != "" {
			list = append(list, "COMMENT ON CONSTRAINT "+topology.Identifier(f.Name)+" ON "+r.latest(f.Child)+" IS "+f.Comment)
		}
	}
	for _, f := range r.foreignKeys() {
		drop := ""
		if r.pairOf(f.Child) == nil {
			drop = " DROP CONSTRAINT " + topology.Identifier(f.Name) + ","
		}
		list = append(list, "ALTER TABLE "+r.latest(f.Child)+drop+f.add()+" NOT VALID")
		comment(f)
	}
	var old []string
	for _, p := range r.pairs {
		comment(p.home)
		list, old = slices.Concat(list, p.Late, p.Leave), append(old, p.name.SQL())
	}
	list = append(list, "DROP TABLE "+strings.Join(old, ", "))
	for _, p := range r.pairs {
		list = append(append(list, "ALTER TABLE "+own(p.Name)+" SET SCHEMA "+topology.Identifier(p.name.Schema)), p.Arrive...)
	}
	return append(list, "DROP SCHEMA "+topology.PlaceSchema+" CASCADE", r.Statement())
}

// validate checks the foreign keys that the exchange has made. Clients go on meanwhile.
func (r *run) validate(ctx context.Context) error {
	var statements []string
	for _, f := range r.foreignKeys() {
		if f.Valid {
			statements = append(statements, "ALTER TABLE "+f.Child.SQL()+" VALIDATE CONSTRAINT "+topology.Identifier(f.Name))
		}
	}
	if err := r.runEach(ctx, append([]string{"SET lock_timeout = 0"}, statements...)); err != nil {
		return fmt.Errorf("the rows have their new place, but this is still to be run: %s: %w", strings.Join(statements, "; "), err)
	}
	return nil
}
