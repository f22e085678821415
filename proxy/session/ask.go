package session

import "slices"

// AwaitDescriptions waits for descriptions that are still to be compared, before the lane is sent a write that could not be
// undone.
func (s *Answers) AwaitDescriptions(l *Lane, writes bool) error {
	if l.Begun || !writes || !slices.ContainsFunc(l.Asked, func(q Question) bool { return q.Client == nil }) {
		return nil
	}
	return s.Receive(l)
}
