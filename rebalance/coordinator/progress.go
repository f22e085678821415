package coordinator

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"shardproxy/rebalance"
)

// moveProgress is what the other proxies learn about a move besides the journal. The coordinator stores it with each renewal of its lease.
type moveProgress struct {
	ID       rebalance.MoveID `json:"id"`
	Rev      int64            `json:"rev"`
	Task     rebalance.Task   `json:"task"`
	Error    string           `json:"error,omitempty"`
	Blockers []string         `json:"blockers,omitempty"`
	Alarmed  bool             `json:"alarmed,omitempty"`
	Rows     int64            `json:"rows"`
	Bytes    int64            `json:"bytes"`
	Lag      int64            `json:"lag"`
	Copied   int64            `json:"copied"`
	Chunks   int64            `json:"chunks"`
	Copying  time.Duration    `json:"copying"` // nanoseconds
	Throttle string           `json:"throttle,omitempty"`
	Stalled  string           `json:"stalled,omitempty"`
	Lease    time.Duration    `json:"lease,omitempty"` // the length of the renewal, which gives the age of the report
}

// progress returns the moveProgress of all moves that this proxy carries out, as JSON.
func (c *Coordinator) progress(lease time.Duration) []byte {
	list := []moveProgress{}
	for _, st := range c.Own() {
		list = append(list, moveProgress{
			ID: st.Move.ID, Rev: st.Move.Rev, Task: st.Move.Task, Error: st.Move.Error, Blockers: st.Move.Blockers, Alarmed: st.Move.Alarmed,
			Rows: st.Move.Rows, Bytes: st.Move.Bytes, Lag: st.Lag, Copied: st.Copied, Chunks: st.Chunks, Copying: st.Copying, Throttle: st.Throttle,
			Stalled: st.Stalled, Lease: lease,
		})
	}
	text, _ := json.Marshal(list) // numbers and strings can always be written
	return text
}

// Status returns the status of the moves under way. If this proxy coordinates them, it is the present status. Otherwise it is what the coordinator has stored
// last: only how far each move is, and what it waits for.
func (c *Coordinator) Status(ctx context.Context) ([]Status, error) {
	if own := c.Own(); len(own) > 0 {
		return own, nil
	}
	stored, err := c.cfg.Catalog.Progress(ctx)
	if err != nil {
		return nil, err
	}
	var reported []moveProgress
	if err := json.Unmarshal(stored.Report, &reported); err != nil && stored.Report != nil {
		return nil, fmt.Errorf("what the coordinator of moves tells of them: %w", err)
	}
	if len(reported) == 0 && stored.Open {
		return c.unattended(ctx, stored)
	}
	list := make([]Status, len(reported))
	for i, p := range reported {
		list[i] = Status{
			Move:   rebalance.Move{ID: p.ID, Rev: p.Rev, Task: p.Task, Error: p.Error, Blockers: p.Blockers, Alarmed: p.Alarmed, Rows: p.Rows, Bytes: p.Bytes},
			Remote: true, Lag: p.Lag, Copied: p.Copied, Chunks: p.Chunks, Copying: p.Copying, Throttle: p.Throttle, Stalled: p.Stalled,
		}
		if age := p.Lease - stored.Left; age > leaseTime {
			list[i].Stalled = fmt.Sprintf("the coordinator, proxy %s, has been silent for %v; another proxy can take over in %v",
				stored.Holder, age.Round(time.Second), stored.Left.Round(time.Second))
		}
	}
	return list, nil
}

// Own returns the present status of the moves that this proxy carries out.
func (c *Coordinator) Own() []Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := make([]Status, 0, len(c.runners))
	for _, r := range c.runners {
		list = append(list, r.now())
	}
	return list
}
