package main

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/operate/advice"
	"shardproxy/topology/inspect"
)

// statements returns the statements in their order.
func (w *workload) statements() []advice.Statement {
	list := make([]advice.Statement, len(w.order))
	for i, u := range w.order {
		list[i] = advice.Statement{SQL: u.sql, First: u.first, Calls: u.calls}
	}
	return list
}

// judgeAhead plans all statements for shards that do not exist yet, by the schema of a server. The tables get the placements that adopt would choose.
func (w *workload) judgeAhead(ctx context.Context, dsn string, shards int, choice advice.Choice) error {
	return onServer(ctx, dsn, func(ctx context.Context, conn *pgconn.PgConn) error {
		db, err := advice.Read(ctx, inspect.Over(conn))
		if err != nil {
			return err
		}
		plan, err := db.Propose(choice)
		if err == nil {
			plan, w.advice, err = plan.Improve(ctx, w.statements(), shards)
		}
		if err != nil {
			return err
		}
		judged, err := plan.Judge(w.statements(), shards)
		for i, j := range judged {
			w.order[i].plan, w.order[i].why, w.order[i].hint = j.Plan, j.Why, j.Hint
		}
		return err
	})
}
