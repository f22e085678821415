package gossip

import (
	"context"
	"encoding/binary"
	"io"
	"time"
)

// In a deadlock over several shards, transactions wait for each other in a circle. Each of them uses server processes on several servers. A
// server only sees its own part of the circle. And a proxy only knows for its own clients which processes belong to one session. So it asks
// the others:
//
//	proxy A ──which of you use these processes?──► each proxy: OnTies ──these, with those──► proxy A

// Process is a server process of PostgreSQL.
type Process struct {
	Address string // address of the server in the map
	PID     uint32
}

// GivesWayFirst is a bit of Tie.Session that no process id has. In a deadlock, the session with the highest number gives way.
const GivesWayFirst = 1 << 31

// Tie has the server processes that work for one session of a proxy.
type Tie struct {
	Session   uint32 // the process id of its cancel key. It is different for each session, unless two proxies have the same tag
	Processes []Process
}

const (
	tiesMax     = 32                     // the most processes in a question, sessions in an answer, and processes of a session
	tiesTime    = 500 * time.Millisecond // after this time a peer is left out; the next look for deadlocks asks it again
	processName = 255                    // longest address, in bytes
	processMax  = 1 + processName + 4
	tiesAnswer  = 2 + tiesMax*(6+tiesMax*processMax)
)

// Ties asks all peers for their sessions that use some of these processes. It leaves out peers that do not answer in time.
func (g *Group) Ties(ctx context.Context, of []Process) (ties []Tie) {
	ctx, cancel := context.WithTimeout(ctx, tiesTime)
	defer cancel()
	g.askAll(ctx, requestTies, appendProcesses(nil, of), tiesAnswer, func(peer string, data []byte, err error) {
		if err != nil {
			g.limited.warn("gossip: a peer does not tell what its sessions wait for", "peer", peer, "error", err)
			return
		}
		r := &messageReader{b: data}
		for range r.uint16() {
			if t := (Tie{Session: r.uint32(), Processes: r.processes()}); !r.bad {
				ties = append(ties, t)
			}
		}
	})
	return ties
}

// serveTies answers a peer.
func (g *Group) serveTies(r *messageReader, w io.Writer) error {
	asked := r.processes()
	if r.bad {
		return errFormat
	}
	var ties []Tie
	if on := g.cfg.OnTies; on != nil {
		ties = on(asked)
	}
	ties = ties[:min(len(ties), tiesMax)]
	dst := binary.BigEndian.AppendUint16([]byte{responseOK}, uint16(len(ties)))
	for _, t := range ties {
		dst = appendProcesses(binary.BigEndian.AppendUint32(dst, t.Session), t.Processes)
	}
	_, err := w.Write(dst)
	return err
}

// appendProcesses appends at most tiesMax processes.
func appendProcesses(dst []byte, list []Process) []byte {
	list = list[:min(len(list), tiesMax)]
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(list)))
	for _, p := range list {
		dst = binary.BigEndian.AppendUint32(appendText(dst, p.Address[:min(len(p.Address), processName)]), p.PID)
	}
	return dst
}

func (r *messageReader) processes() (list []Process) {
	n := r.uint16()
	if n > tiesMax {
		r.bad = true
	}
	for range n {
		p := Process{Address: r.text(), PID: r.uint32()}
		if r.bad {
			return nil
		}
		list = append(list, p)
	}
	return list
}
