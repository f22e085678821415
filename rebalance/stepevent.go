package rebalance

import (
	"fmt"
	"time"

	"shardproxy/topology"
)

func (s *step) take(e Event) {
	switch e := e.(type) {
	case Done:
		if s.answers(e.Seq) {
			s.takeDone(e)
		}
	case Failed:
		if s.answers(e.Seq) {
			s.takeFailed(e)
		}
	case Blocked:
		if s.answers(e.Seq) && s.Task == TaskBlockers {
			s.Blockers = e.Names
			s.wait("the cutover waits for what would block it")
		}
	case Differs:
		if s.answers(e.Seq) && s.Task == TaskVerify {
			s.alarm("the shards differ: " + e.What)
			s.enter(FailedVerification)
		}
	case TimedOut:
		s.timedOut(e)
	case BudgetOver:
		if e.Epoch == s.Epoch && set(Hold, Fenced, Drained, Opened).has(s.State) {
			s.giveBack(ThenAgain, fmt.Sprintf("the cutover took longer than %v", HoldBudget))
		}
	case StreamLost:
		s.streamLost(e)
	case StreamRuns:
		if e.Guard == s.Guard(0) && s.State == Soak && !s.Waiting && !s.ReverseLost && s.Error != "" {
			s.Error, s.Alarmed, s.save = "", false, true
		}
	case Looked:
		s.looked(e)
	case Progress:
		s.Rows, s.Bytes = e.Rows, e.Bytes
	case Order:
		s.order(e)
	}
}

// answers reports whether the move waits for the answer with this Seq.
func (s *step) answers(seq uint64) bool { return seq == s.Seq && !s.Waiting }

func (s *step) takeDone(e Done) {
	switch s.Task {
	case TaskGrant:
		s.granted(e.Epoch)
		return
	case TaskReadLSN:
		s.L = e.LSN
	case TaskWiden:
		if s.Reverse { // OpenedAt stays: if the ranges do not go back after all, the stream back goes on from there
			s.ReopenedAt = e.LSN
		} else {
			s.OpenedAt = e.LSN
		}
	case TaskReassert:
		s.Refence, s.save = [2]bool{}, true
	case TaskBlockers:
		s.Blockers = nil
	case TaskFlip:
		s.Move = s.flipped() // as the flip has stored it in the journal
		s.Seq--
		s.ask()
		return
	case TaskRelease:
		s.Pause = e.Pause
		s.PauseAll += e.Pause
	case TaskSettle, TaskSoak, TaskLeases, TaskDecide:
		return // a timer or an operator ends these tasks
	}
	s.done()
}

// timedOut ends the pause after a failure, or a task that is a timer.
func (s *step) timedOut(e TimedOut) {
	if e.Seq != s.Seq {
		return
	}
	switch {
	case s.Waiting:
		s.ask()
	case s.Task == TaskSettle:
		s.Announced = true
		s.done()
	case s.Task == TaskLeases, s.Task == TaskSoak:
		s.done()
	}
}

// granted begins a cutover with an epoch of its own.
func (s *step) granted(epoch topology.Epoch) {
	// The catalog would refuse a hold for an epoch that was used. This check saves clients from a hold that leads to
	// nothing.
	if epoch <= max(s.Epoch, s.Return) {
		s.wait(fmt.Sprintf("epoch %d was used already", epoch))
		return
	}
	s.Epoch, s.Return, s.Fence = epoch, 0, FenceUntouched
	s.Cutovers++
	if s.State == Reversing {
		s.Reverse = !s.Reverse
	}
	s.enter(Hold)
}

// wait asks for the task again after a pause.
func (s *step) wait(why string) {
	s.Error = why
	if set(Hold, Fenced, Drained, Opened).has(s.State) { // the timer of the budget ends the cutover
		s.sleep(CutoverPause)
		return
	}
	s.Failures++
	pause := backoff(s.Failures)
	if s.State == Returning { // retry soon, because clients are waiting
		pause = min(pause, returnPause)
	}
	s.sleep(pause)
	if s.Failures >= alarmAfter {
		s.alarm(fmt.Sprintf("%v fails: %s", s.Task, why))
	}
}

// sleep asks for the task again when the time is over.
func (s *step) sleep(pause time.Duration) {
	s.Seq++
	s.Waiting = true
	s.emit(Timer{s.Seq, pause})
}

// alarm raises the alarm, but only once.
func (s *step) alarm(text string) {
	s.Error = text
	if !s.Alarmed {
		s.Alarmed = true
		s.emit(Alarm{text})
	}
}

func (s *step) takeFailed(e Failed) {
	switch {
	case s.State == Returning && e.Fence >= s.Return && e.Fence > 0:
		s.Return = e.Fence + 1
		s.Error = e.Err
		s.begin()
	case set(Hold, Fenced, Drained, Opened).has(s.State):
		if !e.Final && e.Fence == 0 {
			s.wait(e.Err)
			return
		}
		s.Return = e.Fence + 1
		s.giveBack(ThenAgain, e.Err)
	case s.Task == TaskCopy, s.Task == TaskStream && s.State == Streaming && e.Final:
		s.restart(e.Err)
	case e.Final && set(Planned, Prepared, Streaming).has(s.State):
		s.abort(e.Err)
	case e.Final && s.Task == TaskVerify && !s.ViewsLost: // a server was restarted
		s.ViewsLost = true
		s.run(TaskVerify)
	case e.Final && (s.Task == TaskStreamBack || s.Task == TaskVerify):
		s.loseReverse(e.Err)
	default:
		s.wait(e.Err)
	}
}

// streamLost handles the end of a stream. If the move waits for the stream, the failure of the task counts instead.
func (s *step) streamLost(e StreamLost) {
	if e.Guard != s.Guard(0) || s.ReverseLost {
		return
	}
	switch s.State {
	case Streaming:
		if e.Final {
			s.restart(e.Err)
			return
		}
		if s.Task != TaskStream { // before the cutover the stream must run
			s.Error = e.Err
			s.run(TaskStream)
		}
	case Hold, Fenced:
		then := ThenAgain
		if e.Final && !s.Reverse {
			then = ThenRestart
		}
		s.ReverseLost = s.ReverseLost || e.Final && s.Reverse
		s.giveBack(then, e.Err)
	case Verified, Soak, Reversing:
		if e.Final {
			s.loseReverse(e.Err)
			return
		}
		s.Error = e.Err
		switch {
		case s.State == Soak:
			s.emit(Stream{0, true}) // the move does not wait for it
		case s.Task != TaskDropSource:
			s.run(TaskStreamBack)
		}
	}
}

// looked compares the primary that was seen with the one that the move knows. A primary with an earlier timeline is an
// old one that nobody has stopped.
func (s *step) looked(e Looked) {
	before := s.Primaries[e.Side]
	if e.Primary == before || e.Primary.System == before.System && e.Primary.Timeline < before.Timeline {
		return
	}
	s.Primaries[e.Side], s.save = e.Primary, true
	if before != (Primary{}) {
		s.failover(e.Side)
	}
}

// failover handles a new primary. Before the flip the copy begins anew. After the flip the ranges stay where they are.
// The new primary may not have the last state of the fence, so the fences are set first. A cutover need not do that: it
// sets all fences when it is taken back.
func (s *step) failover(side Side) {
	if s.State == Planned {
		return
	}
	why := fmt.Sprintf("another server has become the primary of shard %s", s.Shard(side))
	s.Refence[side] = true
	s.Announced = s.Announced && (side != Target || s.Flips > 0)
	switch {
	case set(Prepared, Copying, Streaming).has(s.State):
		s.restart(why)
	case set(Hold, Fenced, Drained, Opened).has(s.State):
		s.giveBack(s.afterFailover(), why)
	case s.State == Returning:
		if s.Then == ThenAgain {
			s.Then = s.afterFailover()
		}
	case s.State == Reversing:
		s.loseReverse(why)
	default:
		if !s.Reverse && s.State.afterFlip() && s.State != Cleaning {
			s.noWayBack(why)
		}
		if s.State != Flipped { // Flipped sets no fence before its end
			s.begin()
		}
	}
}

// afterFailover returns what follows after a cutover is taken back.
func (s *step) afterFailover() Then {
	if s.Flips > 0 {
		s.noWayBack("another server has become the primary of a shard")
		return ThenSoak
	}
	return ThenRestart
}

// noWayBack gives up the stream back.
func (s *step) noWayBack(why string) {
	s.ReverseLost, s.Failures, s.save = true, 0, true
	s.Stage++
	if s.Reverse && s.State.afterFlip() {
		s.alarm("the shards cannot be compared any more: " + why)
		return
	}
	s.alarm("the ranges cannot be given back without loss: " + why)
}

// loseReverse goes on without a way back.
func (s *step) loseReverse(why string) {
	s.noWayBack(why)
	switch {
	case s.State == Reversing:
		s.enter(Soak)
	case s.State == Verified:
		s.done()
	case s.Task == TaskVerify && s.ViewsLost:
		s.run(TaskVerify) // the comparison is not possible any more
	}
}
