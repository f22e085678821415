package session

import "slices"

// awaitDescriptions waits for descriptions that are still to be compared, before the lane is sent a write that could not be
// undone.
func (s *answers) awaitDescriptions(l *lane, writes bool) error {
	if l.begun || !writes || !slices.ContainsFunc(l.asked, func(q question) bool { return q.client == nil }) {
		return nil
	}
	return s.receive(l)
}
