package rebalance

import "fmt"

// Step returns the move after an event, and the effects that must follow. It is a pure function.
func Step(m Move, e Event) (Move, []Effect) {
	s := step{Move: m}
	if !m.State.Terminal() {
		s.take(e)
	} else if order, ok := e.(Order); ok {
		s.refuse(order, fmt.Sprintf("the move is %v", m.State))
	}
	return s.end()
}

// Resume continues a move from its state in the journal, under a lease with the given token. It is used when a
// coordinator first takes up the move, and after the last coordinator has gone, whatever that one was doing.
func Resume(m Move, token uint64) (Move, []Effect) {
	s := step{Move: m}
	if m.State.Terminal() {
		return m, nil
	}
	s.Token, s.Waiting, s.Failures = token, false, 0
	s.ViewsLost = s.ViewsLost || s.Flips > 0
	if s.Alarmed { // the coordinator that raised the alarm has gone, and the alarm with it
		s.emit(Alarm{s.Error})
	}
	switch s.State {
	case Copying: // the snapshot has gone with the last coordinator, so the copy would fail and then begin anew
		s.restart("the coordinator has changed")
	case Hold, Fenced, Drained, Opened: // the holds run out sooner than new connections are made
		s.Fence = FenceOpened // the journal does not say how far the cutover came
		s.giveBack(ThenAgain, "the coordinator has changed")
	default:
		s.begin()
	}
	return s.end()
}

// step is a move while Step changes it.
type step struct {
	Move
	save bool
	out  []Effect
}

func (s *step) end() (Move, []Effect) {
	if s.save {
		s.Rev++
		s.out = append([]Effect{Journal{}}, s.out...)
	}
	return s.Move, s.out
}

func (s *step) emit(e ...Effect) { s.out = append(s.out, e...) }

// become changes the state. Nothing else does.
func (s *step) become(to State) {
	if !allowed[s.State].has(to) {
		panic(fmt.Sprintf("rebalance: %v may not become %v", &s.Move, to))
	}
	s.State = to
}

// enter changes the state and begins its program.
func (s *step) enter(to State) {
	s.become(to)
	s.begin()
}

// begin begins the program of the state.
func (s *step) begin() {
	// Of a cutover, the journal stores only Hold, because each further commit would keep clients waiting. After a crash, the
	// cutover is therefore taken back as if it had reached Opened.
	s.save = s.save || !set(Fenced, Drained, Opened).has(s.State)
	s.Failures, s.Waiting = 0, false
	if s.State.Terminal() {
		s.Task = NoTask
		return
	}
	s.run(programs[s.State][0])
}

// run changes to a task and asks for its effect. It asks for nothing if there is nothing to do, or if the task must not
// begin now.
func (s *step) run(t Task) {
	for s.skips(t) {
		s.Unverified = s.Unverified || t == TaskVerify
		if t = after(s.State, t); t == NoTask {
			s.leave()
			return
		}
	}
	if t != s.Task {
		s.Failures = 0
	}
	s.Task = t
	s.ask()
}

func (s *step) skips(t Task) bool {
	switch t {
	case TaskAnnounce, TaskSettle:
		return s.Announced
	case TaskReassert:
		return s.Refence == [2]bool{}
	case TaskUnwiden:
		return s.Fence < FenceOpened
	case TaskUnnarrow:
		return s.Fence < FenceNarrowed
	case TaskPrepareReverse, TaskStreamBack:
		return s.Reverse || s.ReverseLost
	case TaskVerify:
		// For another comparison, a stream from the new owner must first bring the old owner to a known position.
		return s.ViewsLost && s.ReverseLost
	}
	return false
}

// gated reports whether a task does not begin while the move is paused.
func gated(t Task) bool {
	return t == TaskBlockers || t == TaskGrant || t == TaskLeases
}

func (s *step) ask() {
	s.Seq++
	s.Waiting = false
	if s.Paused && gated(s.Task) {
		return
	}
	s.emit(s.effects()...)
}

// effects returns the effects of the task.
func (s *step) effects() []Effect {
	one := func(e Effect) []Effect { return []Effect{e} }
	switch seq := s.Seq; s.Task {
	case TaskPreflight:
		return one(Preflight{seq})
	case TaskDropSource:
		return one(DropSlots{seq, Source})
	case TaskDropTarget:
		return one(DropSlots{seq, Target})
	case TaskDeleteTarget:
		return one(DeleteRows{seq, Target})
	case TaskAnnounce:
		return one(Announce{seq})
	case TaskForget:
		return one(Forget{seq})
	case TaskReassert:
		return one(Reassert{seq})
	case TaskPrepare:
		return one(Prepare{seq})
	case TaskCopy:
		if s.Paused {
			return []Effect{Copy{seq}, Suspend{true}}
		}
		return one(Copy{seq})
	case TaskStream:
		return one(Stream{Seq: seq})
	case TaskPrepareReverse:
		if s.State == Reversing {
			return one(PrepareReverse{seq, s.From()})
		}
		return one(PrepareReverse{seq, s.To()})
	case TaskBlockers:
		return one(LookForBlockers{seq})
	case TaskGrant:
		return one(Grant{seq})
	case TaskSoak:
		if s.ReverseLost {
			return one(Timer{seq, SoakTime})
		}
		return []Effect{Timer{seq, SoakTime}, Stream{0, true}} // the move does not wait for the stream
	case TaskSettle, TaskLeases:
		return one(Timer{seq, LeaseWait})
	case TaskStreamBack:
		return one(Stream{seq, true})
	case TaskVerify:
		return one(Verify{seq, s.ViewsLost})
	case TaskDropOld:
		return one(DropSlots{seq, s.From()})
	case TaskDeleteOld:
		return one(DeleteRows{seq, s.From()})
	}
	return s.cutoverEffects()
}

func (s *step) cutoverEffects() []Effect {
	one := func(e Effect) []Effect { return []Effect{e} }
	switch seq := s.Seq; s.Task {
	case TaskHold:
		return []Effect{BudgetTimer{s.Epoch, HoldBudget}, AskHold{seq, s.Epoch, HoldBudget}}
	case TaskNarrow:
		return one(Narrow{seq, s.From(), s.Epoch})
	case TaskReadLSN:
		return one(ReadLSN{seq})
	case TaskApply:
		return one(WaitApplied{seq, s.L})
	case TaskViews:
		return one(TakeViews{seq})
	case TaskWiden:
		return one(Widen{seq, s.To(), s.Epoch})
	case TaskFlip:
		return one(Flip{seq, s.Epoch, s.flipped()})
	case TaskBurn:
		return one(Burn{seq, s.Return})
	case TaskUnwiden:
		return one(Narrow{seq, s.To(), s.Return})
	case TaskUnnarrow:
		return one(Widen{seq, s.From(), s.Return})
	case TaskRelease:
		return one(ReleaseHold{seq, s.Epoch})
	}
	return nil // TaskDecide
}

// done ends the current task, and begins the next task or state.
func (s *step) done() {
	switch {
	case set(Returning, Aborting, FailedVerification).has(s.State): // keep Error: it has the reason for this state
	case !s.ReverseLost:
		s.Error, s.Alarmed = "", false
	case s.Failures > 0: // Error is that of this task, which has succeeded now
		s.Error = "the stream back is lost; the log says why"
	}
	s.Failures = 0
	if next := after(s.State, s.Task); next != NoTask {
		s.run(next)
		return
	}
	s.leave()
}

// leave enters the next state after the last task of the current one.
func (s *step) leave() {
	switch s.State {
	case Planned:
		s.enter(Prepared)
	case Prepared:
		s.enter(Copying)
	case Copying:
		s.enter(Streaming)
	case Hold:
		s.Fence = FenceNarrowed
		s.enter(Fenced)
	case Fenced:
		s.enter(Drained)
	case Drained:
		s.Fence = FenceOpened
		s.enter(Opened)
	case Returning:
		s.returned()
	case Flipped:
		s.enter(Released)
	case Released:
		s.enter(Verified)
	case Verified:
		if s.Reverse {
			s.enter(Cleaning)
			return
		}
		s.enter(Soak)
	case Soak:
		s.Stage++ // the stream back must not bring rows to the side where they are deleted
		s.enter(Cleaning)
	case Cleaning:
		if s.Reverse {
			s.enter(Reversed)
			return
		}
		s.enter(Cleaned)
	case Aborting:
		s.enter(Aborted)
	}
}

// flipped returns the move as the flip stores it in the journal.
func (s *step) flipped() Move {
	next := step{Move: s.Move}
	next.Flips++
	next.Stage++ // the streams so far must have no effect any more
	next.Fence, next.Cutovers = FenceUntouched, 0
	next.ViewsLost, next.Error, next.Blockers, next.Alarmed = false, "", nil, false
	next.enter(Flipped)
	next.Rev++
	return next.Move
}
