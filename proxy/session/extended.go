package session

import (
	"context"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/output"
	"shardproxy/wire"
)

// handle handles a message of the extended protocol.
func (s *pipeline) handle(ctx context.Context, typ byte, body int) error {
	first := !s.stmt.Extended || s.client.Asked.IsZero()
	if first {
		s.client.BeginRound()
		s.stmt.Extended = true
		s.branches.Map.AdoptLatest() // once a message has been sent to a shard, as a Close is, the pipeline has to keep its map
	}
	if s.skip && typ != 'S' {
		return s.client.SkipMessage()
	}
	if first || typ == 'P' || typ == 'B' {
		s.stmt.ForgetHistory()
		s.runner.beginAttempt()
	}
	var err error
	switch {
	case typ == 'B' && body > StreamAbove:
		err = s.bindLarge(ctx, body)
	case typ == 'P' && body > s.cluster.Live().QueryBytes:
		if err = s.client.SkipMessage(); err == nil {
			err = wire.Errorf(wire.CodeProgramLimitExceeded, "query of %d bytes is above the limit of %d", body, s.cluster.Live().QueryBytes)
		}
	default:
		var m []byte
		if m, err = s.client.NextMessage(body); err == nil {
			err = s.handleWithRetries(ctx, typ, m[5:])
		}
	}
	if err != nil && !s.rounds.retryOnPrimary(err) {
		return s.fail(err)
	}
	return nil
}

// handleWithRetries handles a message that is in memory. Parse, Bind and Describe have no effect if they fail, so they can wait for another map.
func (s *pipeline) handleWithRetries(ctx context.Context, typ byte, body []byte) (err error) {
	for again := true; again; {
		err = s.handleMessage(ctx, typ, body)
		if again = typ == 'P' || typ == 'B' || typ == 'D'; again {
			again, err = s.locate.Retry(ctx, err)
		}
	}
	return err
}

func (s *pipeline) handleMessage(ctx context.Context, typ byte, body []byte) error {
	s.stmt.Attempt.OnlyStatement = s.stmt.Attempt.OnlyStatement && typ == 'S'
	if typ == 'E' || typ == 'C' || typ == 'D' && len(body) > 0 && body[0] == 'P' {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
	}
	switch typ {
	case 'P':
		return s.parse(ctx, body)
	case 'B':
		return s.bind(ctx, body)
	case 'D':
		return s.describe(ctx, body)
	case 'E':
		return s.execute(ctx, body)
	case 'C':
		return s.closeNamed(body)
	case 'H':
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
		if err := s.branches.ReceiveAll(); err != nil {
			return err
		}
		if err := s.out.Flush(); err != nil {
			return &output.ClientError{Err: err}
		}
		return nil
	}
	return s.sync(ctx)
}

// runAgain runs the only statement of a pipeline again by the next map. err is the refusal of a fence.
func (s *pipeline) runAgain(ctx context.Context, err error) error {
	s.rounds.repeat.runs = true
	defer func() { s.rounds.repeat.runs = false }()
	for {
		again, left := s.locate.Retry(ctx, err)
		if !again {
			return left
		}
		if err = s.bind(ctx, s.rounds.repeat.bind); err == nil {
			if err = s.execute(ctx, s.rounds.repeat.execute[:]); err == nil {
				err = s.syncAll()
			}
		}
	}
}

// sync handles Sync. It ends the pipeline, and commits the pipeline's work if the client has not opened a transaction.
func (s *pipeline) sync(ctx context.Context) error {
	err := s.sendOwedParse(ctx)
	if err == nil && !s.skip {
		err = s.endPipeline(ctx)
	}
	if err != nil {
		if s.rounds.retryOnPrimary(err) {
			return nil
		}
		if err = s.fail(err); err != nil {
			return err
		}
	}
	if s.skip {
		if err := s.undo(); err != nil {
			return err
		}
	}
	s.skip, s.names.owed, s.stmt.History.Retries = false, nil, attempt.Retries{}
	s.rounds.repeat.reset()
	s.names.doubted, s.names.binding = s.names.doubted[:0], s.names.binding[:0]
	if !s.tx.Open {
		s.names.forgetPortals()
	}
	s.rounds.end(ctx)
	return nil
}

// endPipeline ends a pipeline that has not failed. If a fence has refused its only statement, that is run again.
func (s *pipeline) endPipeline(ctx context.Context) error {
	err := s.syncAll()
	if s.stmt.MayRepeat(err) {
		err = s.runAgain(ctx, err)
	}
	if err == nil {
		err = s.branches.ConfirmReplicas()
	}
	if err != nil {
		return err
	}
	return s.constraints.FinishImplicit(ctx)
}
