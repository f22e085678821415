package backend

import (
	"math"
	"slices"
	"time"

	"shardproxy/wire/wal"
)

// historyMax bounds the remembered positions of a primary. Recent positions lie closer together than old ones, so
// that the lag of a replica that is hours behind is known to within a tenth.
const historyMax = 128

// history lists where the WAL of a primary ended at different times, oldest first.
type history []walSample

type walSample struct {
	at       time.Time // before the primary was asked
	position wal.LSN
}

// add notes where the WAL ended at a later time than that of the last sample.
func (h *history) add(m walSample) {
	n := len(*h)
	switch {
	case n > 0 && !m.at.After((*h)[n-1].at):
		return
	case n > 0 && m.position == (*h)[n-1].position:
		(*h)[n-1].at = m.at
		return
	case n == historyMax:
		h.thin(m.at)
	}
	*h = append(*h, m)
}

// thin removes the sample that is needed least: the one whose neighbours are closest together, in proportion to its age.
func (h *history) thin(now time.Time) {
	least, smallest := 1, math.Inf(1)
	for i := 1; i < len(*h)-1; i++ {
		if gap := float64((*h)[i+1].at.Sub((*h)[i-1].at)) / float64(now.Sub((*h)[i].at)); gap < smallest {
			least, smallest = i, gap
		}
	}
	*h = slices.Delete(*h, least, least+1)
}

// upTo returns the last time at which the WAL ended at position or before it.
// A replica that has replayed the WAL up to position has all that was committed by that time. It returns zero for a position before the first sample.
func (h history) upTo(position wal.LSN) time.Time {
	for i := len(h) - 1; i >= 0; i-- {
		if h[i].position <= position {
			return h[i].at
		}
	}
	return time.Time{}
}

// lag estimates how far a replica that has replayed the WAL up to position is behind the last sample, in time and in bytes.
func (h history) lag(position wal.LSN) (time.Duration, uint64) {
	if len(h) == 0 || h[len(h)-1].position <= position {
		return 0, 0
	}
	last := h[len(h)-1]
	for i := len(h) - 2; i >= 0; i-- {
		if from, to := h[i], h[i+1]; from.position <= position {
			part := float64(to.position-position) / float64(to.position-from.position)
			return last.at.Sub(to.at) + time.Duration(part*float64(to.at.Sub(from.at))), uint64(last.position - position)
		}
	}
	return last.at.Sub(h[0].at), uint64(last.position - position)
}
