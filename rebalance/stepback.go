package rebalance

// restart begins the copy anew, under other names. Nothing that works for the earlier attempt may go on.
func (s *step) restart(why string) {
	if s.Attempt >= attemptsMax {
		s.abort(why)
		return
	}
	s.Attempt++
	s.Stage++
	s.Rows, s.Bytes = 0, 0
	s.Error, s.Blockers = why, nil
	s.enter(Prepared)
}

// abort gives the move up. The source still owns the ranges.
func (s *step) abort(why string) {
	s.Stage++
	s.Error, s.Blockers = why, nil
	s.enter(Aborting)
}

// giveBack takes a cutover back. If there was only a hold, its epoch is burnt: a proxy may use it as its stamp until
// its hold ends. If a fence may have been raised to that epoch, it must be raised once more, so the next epoch is
// burnt, too.
func (s *step) giveBack(then Then, why string) {
	s.Then, s.Error = then, why
	needed := s.Epoch
	if s.Fence > FenceUntouched {
		needed++
	}
	s.Return = max(s.Return, needed)
	s.enter(Returning)
}

// returned goes on after a cutover was taken back.
func (s *step) returned() {
	s.Fence = FenceUntouched
	back := s.Reverse
	why := s.Error
	s.Reverse = false
	switch {
	case back && (s.Then != ThenAgain || s.ReverseLost):
		s.enter(Soak)
	case s.Then == ThenAbort:
		s.abort(why)
	case s.Then == ThenRestart:
		s.restart(why)
	default:
		s.again(back, why)
	}
}

// again waits before the next cutover. The wait grows each time, so that clients do not wait for one cutover after the
// other.
func (s *step) again(back bool, why string) {
	if back {
		s.become(Reversing)
	} else {
		s.become(Streaming)
	}
	s.save = true
	s.Task, s.Failures, s.Error = programs[s.State][0], 0, why
	s.sleep(backoff(s.Cutovers))
	if s.Cutovers >= alarmAfter {
		s.alarm("cutovers were taken back again and again: " + why)
	}
}
