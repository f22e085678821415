package dispatch

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"strconv"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// runStages runs a statement whose WITH writes by router.Stages, in one transaction over all shards.
func (s *Writer) runStages(ctx context.Context, w *Finishing) error {
	stages, refused := s.Cluster.Router.Stages(s.Stmt.Snap, s.Parameters.Env, w.T, w.SQL)
	if refused != nil {
		return refused
	}
	return s.inSteps(ctx, w, w.Shards, func() (string, error) {
		return s.runEach(ctx, &staging{w, stages.List}, s.Backends.FirstOf(w.T, w.Shards))
	})
}

// staging is one run of a statement by router.Stages. Its inputs and columns are those of the stages.
type staging struct {
	*Finishing
	stages []*router.Stage
}

// runEach runs one stage after another, and gives the client the rows of the last one. The transaction is open already.
func (s *Writer) runEach(ctx context.Context, w *staging, first topology.ShardID) (tag string, err error) {
	if err := s.describeOriginal(ctx, w.Finishing, first); err != nil {
		return "", err
	}
	s.several.BeforeNumbers(w.First, w.T)
	w.inputs, w.columns = make([]session.PulledRows, len(w.stages)), make([][]router.FinishColumn, len(w.stages))
	for i, stage := range w.stages {
		formats := session.PlainResult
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
		w.inputs[i] = session.PulledRows{Gives: "rows of a query in WITH", Bounds: &w.bounds}
		if tag, err = s.runStage(ctx, stage, query, &w.inputs[i]); err != nil {
			return "", err
		}
	}
	if w.Answer[0] == 'T' {
		if w.heads() {
			s.Client.Write(w.Answer)
		}
		s.returnRows(&w.inputs[len(w.stages)-1], int(binary.BigEndian.Uint16(w.Answer[5:])))
	}
	return tag, nil
}

// stageQuery binds a query of a stage to the client's parameters and the rows of earlier stages.
func (s *Writer) stageQuery(w *staging, q *router.StageQuery, formats []byte) (*session.BoundPortal, error) {
	var arrays [][]byte
	for _, i := range q.Sources {
		rows := w.inputs[i]
		rows.Columns = slices.Clone(rows.Columns) // arrays removes them, and another stage may need them, too
		arrays = append(arrays, rows.Arrays(len(w.columns[i]))...)
	}
	client, _ := w.client()
	body, err := client.With([]byte{0, 0}, q.Params, arrays, formats)
	if err != nil {
		return nil, AsProtocol(err)
	}
	b := &session.BoundPortal{Statement: &backend.Statement{SQL: q.Text(w.columns), Types: withArrays(s.finisher.typesOf(w.Finishing, q.Params), len(arrays))}}
	if b.Message, err = wire.ParseBind(body); err != nil {
		return nil, AsProtocol(err)
	}
	b.Message.Types = b.Statement.Types
	return b, nil
}

// stageColumns gives the columns of a stage.
func (s *Writer) stageColumns(w *staging, shape *router.StageQuery) ([]router.FinishColumn, error) {
	query, err := s.stageQuery(w, shape, session.PlainResult)
	if err != nil {
		return nil, err
	}
	s.Answers.AskDescription(w.First, query.Statement, session.ParseProbe)
	if err := s.Answers.Receive(w.First); err != nil {
		return nil, err
	}
	fields, err := wire.RowDescription(w.First.Described[5:])
	if err != nil {
		return nil, s.Answers.Lose(w.First, err)
	}
	columns, collated, err := s.Answers.TypedColumns(w.First, fields)
	if err == nil {
		err = s.collate(w.First, columns, collated, query)
	}
	return columns, err
}

// runStage runs a stage, and collects its rows.
func (s *Writer) runStage(ctx context.Context, stage *router.Stage, query *session.BoundPortal, into *session.PulledRows) (string, error) {
	if stage.Writes {
		return s.writeInto(ctx, query, into)
	}
	q, shards, err := s.finisher.planOwn(ctx, query.Statement.SQL, &query.Message)
	if err != nil {
		return "", err
	}
	if len(q.Template.Effects.Lends) > 0 {
		return s.writeInto(ctx, query, into)
	}
	rows, _, err := s.finisher.selectRows(ctx, q, query, shards)
	if err != nil {
		return "", err
	}
	into.Columns, into.Rows = rows.Columns, rows.Rows
	return "SELECT " + strconv.Itoa(rows.Rows), nil
}

// writeInto is RunNested for a write whose rows are collected in place of the client. The client gets its notices and its error.
func (s *Writer) writeInto(ctx context.Context, query *session.BoundPortal, into *session.PulledRows) (string, error) {
	var pending []byte // the first part of a message
	var full error
	outer := s.Client.Keep
	s.Client.Keep = func(p []byte) {
		if len(pending) > into.Bounds.BytesMax {
			return
		}
		pending = eachMessage(append(pending, p...), func(m []byte) {
			switch {
			case m[0] == 'D' && full == nil:
				full = into.Add(m[5:])
			case m[0] != 'D' && m[0] != 'T':
				s.Client.SetAppended(append(s.Client.Append(), m...))
			}
		})
	}
	tag, err := s.RunNested(ctx, query)
	s.Client.Keep = outer
	if len(pending) > 0 && full == nil { // one row was too long
		into.Bounds.Bytes = into.Bounds.BytesMax + 1
		full = into.Bounds.Exceeded(into.Gives)
	}
	return tag, cmp.Or(err, full)
}
