package dispatch

import (
	"context"
	"math"
	"strings"
	"time"
	"unicode/utf8"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/explain"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/wire"
)

// explainTimed answers EXPLAIN ANALYZE of a statement that no shard can run as it is written (router.ExplainStmt.Timed).
// The statement runs as if the client had sent it alone. The plan has a node with the lines of EXPLAIN (SHARDPROXY), and below it the steps that have run.
func (s *statement) explainTimed(ctx context.Context) error {
	outer, sql := s.Template, s.SQL
	sql = strings.Repeat(" ", utf8.RuneCountInString(sql[:outer.Utility.Explain.Timed])) + sql[outer.Utility.Explain.Timed:] // errors keep their positions
	t, err := s.locate.PlanOnly(sql)
	if err != nil {
		return err
	}
	var params router.ParamSource
	inner := s.statementOf(t, s.Shards, sql, nil)
	if s.Bind != nil {
		inner.Prepared, inner.Bind, params = &backend.Statement{SQL: sql, Types: s.Prepared.Types}, s.Bind, s.Bind
	}
	s.locate.SetArgs(sql, s.stmt.Scratch.Literals, params)
	options := outer.Utility.Explain
	trace := &execute.Trace{Explain: options.OfScans()}
	inner.Trace = trace
	begun := time.Now()
	tag, err := s.withoutRows(&trace.Answered, func() error { return inner.run(ctx, &execute.Sink{}) })
	if err != nil {
		return err
	}
	root := &trace.Root
	root.Name, root.Loops, root.Time, root.Bytes = "Shardproxy", 1, time.Since(begun)-trace.Explaining, trace.Answered.Bytes
	_, root.Rows, _ = wire.SplitTag(tag)
	explanation, err := s.session.Explain(strings.TrimSpace(sql))
	if err != nil {
		return err
	}
	lines, err := explain.Steps(options, root, explanation, s.client.ShardName)
	if err != nil {
		return wire.Errorf(wire.CodeInternalError, "the plan of a shard cannot be read: %v", err)
	}
	s.SendPlan(options.Plans, lines)
	return nil
}

// withoutRows runs a statement of whose answer the client gets only notices and errors. It counts the rows, and returns the command tag.
func (s *Dispatcher) withoutRows(rows *rowbuf.Count, run func() error) (tag string, err error) {
	answer, _ := s.out.Collect(math.MaxInt, func() {
		s.out.DivertRows(math.MaxInt, func(row []byte) { rows.Note(len(row)) }, func() {
			if err = run(); err == nil {
				err = s.branches.ReceiveAll()
			}
		})
	})
	s.out.Add(answer.Without("TDC"))
	return answer.Tag(), err
}
