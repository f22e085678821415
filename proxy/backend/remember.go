package backend

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"shardproxy/internal/durable"
	"shardproxy/topology"
	"shardproxy/wire/wal"
)

// rememberEvery is how often the file WatchConfig.Seen is written. A crash of the proxy loses the observations since then.
const rememberEvery = time.Minute

// remembered is a line of the file WatchConfig.Seen. It says how far a node's data was when it was last known to be
// sound, so that the next process notices a restore that took place while no proxy ran. A reader ignores fields that
// it does not know.
type remembered struct {
	Node         string         `json:"node"`
	System       uint64         `json:"system"`
	Timeline     uint32         `json:"timeline"`
	Position     wal.LSN        `json:"position"`
	Old          wal.LSN        `json:"old"`
	Database     string         `json:"database"`
	Fence        topology.Epoch `json:"fence"`
	RestoreEpoch topology.Epoch `json:"brought"`
}

// recall reads the file that remember has written. A file that cannot be read counts as empty.
func (w *Watch) recall() {
	w.recalled = make(map[string]reach)
	if w.cfg.Seen == "" {
		return
	}
	data, err := os.ReadFile(w.cfg.Seen)
	for line := range bytes.Lines(data) {
		var m remembered
		if err = json.Unmarshal(line, &m); err != nil {
			break
		}
		w.recalled[m.Node] = reach{
			system: m.System, position: m.Position, timeline: m.Timeline, database: m.Database, Proof: Proof{Fence: m.Fence, RestoreEpoch: m.RestoreEpoch},
			aging: aging{old: m.Old, later: m.Position, since: time.Now()},
		}
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		w.cfg.Log.Warn("how far the shards were cannot be read", "file", w.cfg.Seen, "error", err)
	}
}

// remember writes the file WatchConfig.Seen if its content has changed. It has a line for each node whose data was
// seen to be sound.
func (w *Watch) remember() {
	if w.cfg.Seen == "" {
		return
	}
	w.mu.Lock()
	listed := make(map[string]reach)
	for i := range w.snap.Shards {
		for _, n := range w.snap.Shards[i].Nodes {
			if r, there := w.recalled[n.String()]; there {
				listed[n.String()] = r
			}
		}
	}
	w.recalled = maps.Clone(listed)
	w.mu.Unlock()
	for _, s := range w.all() {
		s.mu.Lock()
		for _, n := range s.nodes {
			if delete(listed, n.String()); n.reach.system != 0 { // without a reach, an operator has said that the node begins anew (Forget)
				listed[n.String()] = n.reach
			}
		}
		s.mu.Unlock()
	}
	var lines []string
	for node, r := range listed {
		line, err := json.Marshal(remembered{node, r.system, r.timeline, r.position, r.old, r.database, r.Fence, r.RestoreEpoch})
		if err != nil {
			panic(err) // numbers and strings can always be encoded
		}
		lines = append(lines, string(line)+"\n")
	}
	slices.Sort(lines)
	data := []byte(strings.Join(lines, ""))
	if bytes.Equal(data, w.written) {
		return
	}
	if err := durable.WriteFile(w.cfg.Seen, data); err != nil {
		w.cfg.Log.Warn("how far the shards are cannot be kept", "error", err)
		return
	}
	w.written = data
}
