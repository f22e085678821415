package attempt

import (
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
)

// HoldMax is how much of the answer to an INSERT … ON CONFLICT, or to a statement that may meet copies of rows, the proxy holds back, in bytes:
// with more, the statement cannot run again.
const HoldMax = 1 << 20

// BeginAnswer must be called before the shards get the statement.
func (s *Statement) BeginAnswer() { s.Attempt.Start = s.out.Position() }

// BeginPart is BeginAnswer for a step that can be undone alone, until end. The rows of earlier steps stay.
func (s *Statement) BeginPart() (end func()) {
	outer := s.Attempt.Start
	s.BeginAnswer()
	return func() { s.Attempt.Start = outer }
}

// HoldsAnswer reports whether the client has been sent no part of the attempt's answer.
func (s *Statement) HoldsAnswer() bool { return s.out.Holds(s.Attempt.Start) }

// RetractAnswer removes the attempt's answer from the output, if HoldsAnswer.
func (s *Statement) RetractAnswer() bool { return s.RetractFrom(s.Attempt.Start) }

// HoldAnswer keeps up to HoldMax bytes from the client, until release.
func (s *Statement) HoldAnswer() (release func()) { return s.out.Hold(HoldMax) }

// RetractFrom removes the output after a position. It returns false, and removes nothing, if a part has been sent.
func (s *Statement) RetractFrom(start output.Position) bool { return s.out.TakeBack(start) }

// Withhold returns err, the result of a check that follows some rows. After an error the client does not get the rows since start, if they are unsent.
func (s *Statement) Withhold(start output.Position, err error) error {
	if err != nil && err != lane.ErrSent { // else the error is a part of that output
		s.RetractFrom(start)
	}
	return err
}

// Tentative is a whole answer that may still turn out to be wrong.
type Tentative struct {
	of      *Statement
	start   output.Position
	barred  bool // Round.barred before it
	outcome output.Outcome
}

// Tentatively calls run, which gives the client the whole answer to a statement, and holds up to so many bytes of it back meanwhile.
func (s *Statement) Tentatively(bytes int, run func() error) (*Tentative, error) {
	t := &Tentative{of: s, start: s.out.Position(), barred: s.round.barred}
	defer s.out.Hold(bytes)()
	defer s.out.Watch(&t.outcome)()
	return t, run()
}

// IsHeld reports whether the client has been sent no part of the answer.
func (t *Tentative) IsHeld() bool { return t.of.out.Whole(t.start) }

// Count returns the number in the command tag.
func (t *Tentative) Count() int64 { return t.outcome.Rows }

// IsEmpty reports whether the statement has neither given nor changed a row.
func (t *Tentative) IsEmpty() bool { return t.outcome.Empty }

// Retract removes the answer from the output, if IsHeld.
func (t *Tentative) Retract() bool {
	if !t.of.RetractFrom(t.start) {
		return false
	}
	t.of.out.Add(t.outcome.Kept)
	return true
}

// Forget follows Retract if the statement has changed nothing. The round may then run again, although the statement may have committed.
func (t *Tentative) Forget() {
	t.of.round.barred = t.barred || t.outcome.Kept.Has('S')
	t.of.BeginAnswer()
}

// rewind returns the client's messages and its output to earlier positions, or does nothing and returns false.
func (r *Round) rewind(taken int64, given output.Position) bool {
	if !r.out.Holds(given) || !r.client.In.PutBack(taken) {
		return false
	}
	r.out.Uncork()
	return r.out.TakeBack(given)
}
