package gossip

import (
	"context"
	"io"
	"sync"
	"time"
)

const (
	peersAtOnce = 16              // how many peers are asked at the same time
	gatherTime  = 3 * time.Second // after this time, the peers that have not answered are left out
	gatherMax   = 16 << 20        // bytes of one answer: the counters of 100,000 shards, or some thousand texts of statements
)

// Gather asks all peers for their figures on a topic: see Config.OnGather. missing counts the peers without an answer, which includes those of a
// version that does not know the topic.
func (g *Group) Gather(ctx context.Context, topic string) (answers [][]byte, missing int) {
	ctx, cancel := context.WithTimeout(ctx, gatherTime)
	defer cancel()
	g.askAll(ctx, requestGather, appendText(nil, topic), gatherMax, func(_ string, data []byte, err error) {
		if err != nil || len(data) == 0 {
			missing++
		} else {
			answers = append(answers, data)
		}
	})
	return answers, missing
}

// askAll sends a request to all members. It calls take with each answer or error, one call at a time.
func (g *Group) askAll(ctx context.Context, kind byte, body []byte, most int64, take func(peer string, data []byte, err error)) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	turn := make(chan struct{}, peersAtOnce)
	for _, name := range g.peers.memberNames() {
		turn <- struct{}{}
		wg.Go(func() {
			defer func() { <-turn }()
			rec := g.peers.record()
			_, data, err := g.exchange(ctx, name, append(rec.append([]byte{kind}), body...), most)
			mu.Lock()
			defer mu.Unlock()
			take(name, data, err)
		})
	}
	wg.Wait()
}

// serveGather answers a peer.
func (g *Group) serveGather(r *messageReader, w io.Writer) error {
	topic := r.text()
	if r.bad {
		return errFormat
	}
	answer := []byte{responseOK}
	if on := g.cfg.OnGather; on != nil {
		answer = append(answer, on(topic)...)
	}
	_, err := w.Write(answer)
	return err
}
