package proxy

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runStages runs a statement whose WITH writes by router.Stages, in one transaction over all shards.
func (s *writer) runStages(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bind *boundPortal) error {
	stages, refused := s.cluster.router.Stages(s.stmt.snap, s.parameters.env, t, sql)
	if refused != nil {
		return refused
	}
	w := &staging{finishing: finishing{t: t, sql: sql, bound: bind}, stages: stages.List}
	return s.inSteps(ctx, &w.finishing, shards, func() (string, error) { return s.runEach(ctx, w, shards[0]) })
}

// staging is one run of a statement by router.Stages. Its inputs and columns are those of the stages.
type staging struct {
	finishing
	stages []*router.Stage
}

// runEach runs one stage after another, and gives the client the rows of the last one. The transaction is open already.
func (s *writer) runEach(ctx context.Context, w *staging, first topology.ShardID) (tag string, err error) {
	if err := s.describeOriginal(ctx, &w.finishing, first); err != nil {
		return "", err
	}
	w.inputs, w.columns = make([]pulledRows, len(w.stages)), make([][]router.FinishColumn, len(w.stages))
	for i, stage := range w.stages {
		formats := plainResult
		if i == len(w.stages)-1 {
			_, formats = w.client()
		}
		query, err := s.stageQuery(w, &stage.Run, formats)
		if err != nil {
			return "", err
		}
		if stage.Gives {
			if w.columns[i], err = s.stageColumns(w, &stage.Shape); err != nil {
				return "", w.unfinished(err)
			}
		}
		w.inputs[i] = pulledRows{gives: "rows of a query in WITH", bounds: &w.bounds}
		if tag, err = s.runStage(ctx, stage, query, &w.inputs[i]); err != nil {
			return "", err
		}
	}
	if w.answer[0] == 'T' {
		if w.heads() {
			s.client.Write(w.answer)
		}
		s.returnRows(&w.inputs[len(w.stages)-1], int(binary.BigEndian.Uint16(w.answer[5:])))
	}
	return tag, nil
}

// stageQuery binds a query of a stage to the client's parameters and the rows of earlier stages.
func (s *writer) stageQuery(w *staging, q *router.StageQuery, formats []byte) (*boundPortal, error) {
	var arrays [][]byte
	for _, i := range q.Sources {
		rows := w.inputs[i]
		rows.columns = slices.Clone(rows.columns) // arrays removes them, and another stage may need them, too
		arrays = append(arrays, rows.arrays(len(w.columns[i]))...)
	}
	client, _ := w.client()
	body, err := client.With([]byte{0, 0}, q.Params, arrays, formats)
	if err != nil {
		return nil, asProtocol(err)
	}
	b := &boundPortal{statement: &backend.Statement{SQL: q.Text(w.columns), Types: withArrays(s.finisher.typesOf(&w.finishing, q.Params), len(arrays))}}
	if b.message, err = wire.ParseBind(body); err != nil {
		return nil, asProtocol(err)
	}
	b.message.Types = b.statement.Types
	return b, nil
}

// stageColumns gives the columns of a stage.
func (s *writer) stageColumns(w *staging, shape *router.StageQuery) ([]router.FinishColumn, error) {
	query, err := s.stageQuery(w, shape, plainResult)
	if err != nil {
		return nil, err
	}
	s.answers.askDescription(w.first, query.statement, parseProbe)
	if err := s.answers.receive(w.first); err != nil {
		return nil, err
	}
	fields, err := wire.RowDescription(w.first.described[5:])
	if err != nil {
		return nil, s.answers.lose(w.first, err)
	}
	columns, collated, err := s.answers.typedColumns(w.first, fields)
	if err == nil {
		err = s.collate(w.first, columns, collated, query)
	}
	return columns, err
}

// runStage runs a stage, and collects its rows.
func (s *writer) runStage(ctx context.Context, stage *router.Stage, query *boundPortal, into *pulledRows) (string, error) {
	if stage.Writes {
		return s.writeInto(ctx, query, into)
	}
	q, shards, err := s.finisher.planOwn(ctx, query.statement.SQL, &query.message)
	if err != nil {
		return "", err
	}
	if len(q.Template.Lends) > 0 {
		return s.writeInto(ctx, query, into)
	}
	rows, _, err := s.finisher.selectRows(ctx, q, query, shards)
	if err != nil {
		return "", err
	}
	into.columns, into.rows = rows.columns, rows.rows
	return "SELECT " + strconv.Itoa(rows.rows), nil
}

// writeInto is writeOwn for a write whose rows are collected in place of the client.
func (s *writer) writeInto(ctx context.Context, query *boundPortal, into *pulledRows) (string, error) {
	var answer []byte
	s.client.Keep = func(p []byte) {
		if len(answer) <= into.bounds.bytesMax {
			answer = append(answer, p...)
		}
	}
	tag, err := s.writeOwn(ctx, query)
	s.client.Keep = nil
	for err == nil && len(answer) > 0 {
		if len(answer) < 5 || len(answer) < 1+int(binary.BigEndian.Uint32(answer[1:])) { // the rest was too much
			into.bounds.bytes = into.bounds.bytesMax + 1
			return "", into.bounds.exceeded(into.gives)
		}
		message := answer[:1+binary.BigEndian.Uint32(answer[1:])]
		switch answer = answer[len(message):]; message[0] {
		case 'D':
			err = into.add(message[5:])
		case 'T':
		default: // a notice
			s.client.Write(message)
		}
	}
	return tag, err
}
