package session

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router"
	"shardproxy/wire"
)

// runScript runs a DO block as a router.Script: its statements one by one in one transaction, each as if the client had sent it.
func (s *runner) runScript(ctx context.Context, steps []router.ScriptStep) error {
	alone := !s.tx.Open && !s.extended // a pipeline ends its transaction at Sync
	_, err := s.runSteps(ctx, steps)
	switch {
	case alone && err == nil:
		err = s.several.endImplicit(ctx)
	case alone && err == errSent:
		if failed := s.control.rollback(); failed != nil {
			return failed
		}
	}
	if err == nil {
		s.sendTag("DO")
	}
	return err
}

// runSteps runs steps until their end, or until a RETURN.
func (s *runner) runSteps(ctx context.Context, steps []router.ScriptStep) (returned bool, err error) {
	for _, step := range steps {
		if step.SQL == "" {
			return true, nil
		}
		value, err := s.runStep(ctx, &step)
		if err != nil {
			return false, err
		}
		branch := step.Else
		if value == "t" {
			branch = step.Then
		}
		if returned, err := s.runSteps(ctx, branch); returned || err != nil {
			return returned, err
		}
	}
	return false, nil
}

// runStep runs one statement of a block, and gives its value if it has one. The client gets its notices and its error, but no rows and no tag.
func (s *runner) runStep(ctx context.Context, step *router.ScriptStep) (value string, err error) {
	var answer []byte
	err = s.aside(func() error {
		given, extended := s.client.Given(), s.extended
		s.extended = false
		failed := s.runText(ctx, step.SQL)
		s.extended = extended
		if err := s.planner.reportError(failed); err != nil {
			return err
		}
		given = max(given, s.client.BytesWritten) // a statement that takes long has sent its notices
		answer = slices.Clone(s.client.Append()[given-s.client.BytesWritten:])
		s.client.TakeBack(given)
		if failed != nil {
			return errSent
		}
		return nil
	})
	s.client.SetAppended(appendReports(s.client.Append(), answer, step))
	value, _ = answered(answer)
	return value, err
}

// appendReports appends those of the messages that are no part of a result. An error names the step, as in PL/pgSQL.
func appendReports(out, messages []byte, step *router.ScriptStep) []byte {
	for len(messages) >= 5 {
		m := messages[:min(1+int(binary.BigEndian.Uint32(messages[1:])), len(messages))]
		switch messages = messages[len(m):]; m[0] {
		case 'E':
			if e, err := wire.DecodeError(m[5:]); err == nil {
				locate(e, step)
				m = e.Append(nil)
			}
			out = append(out, m...)
		case 'N', 'S', 'A':
			out = append(out, m...)
		}
	}
	return out
}

// locate moves the position of an error, which is not one in the client's text, into its context.
func locate(e *wire.Error, step *router.ScriptStep) {
	position := e.Position
	if e.Position = 0; step.Line == 0 {
		return
	}
	if position > 0 {
		e.InternalPosition, e.InternalQuery = position, step.SQL
	} else {
		e.Where += "\nSQL statement \"" + step.SQL + `"`
	}
	e.Where = strings.TrimPrefix(e.Where+"\nPL/pgSQL function inline_code_block line "+strconv.Itoa(step.Line)+" at SQL statement", "\n")
}
