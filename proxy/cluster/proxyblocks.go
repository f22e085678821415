package cluster

import (
	"slices"
	"sync"
	"time"
)

// ProxyBlocks has the blocks that all sessions of the proxy share, if Live.ProxyBlocks is set. Like a session's own block,
// such a block may only be used under a lease: see Numbers.Leased. Each session gets its numbers in the order of the sequence.
type ProxyBlocks struct {
	mu     sync.Mutex             // guards the fields below, and those of the blocks
	blocks map[string]*proxyBlock // by sequence
	clock  BlockClock
	ended  BlockClock // of the last EndAll
}

// BlockClock counts the changes of ProxyBlocks. It shows what has happened to a block while a draw was under way.
type BlockClock uint64

type proxyBlock struct {
	numbers []int64
	version string // see Drawn
	size    int    // of one draw; a block with fewer numbers is refilled

	farthest      int64      // of all numbers that were drawn for the block; valid if filled > ended
	filled, ended BlockClock // when farthest was set; of the last End

	witness   witness
	refilling bool
	retry     time.Time // no refill begins before
}

const (
	// proxyBlockMax bounds the numbers of a block. Each session that finds the block empty adds a draw to it.
	proxyBlockMax = 10 * blockMax
	// proxyBlocksMax bounds the blocks, as sequences come and go.
	proxyBlocksMax = 100_000
)

// Peek returns the version of a sequence's block, and how many numbers are left. A caller that goes on to draw passes now to Exchange.
func (p *ProxyBlocks) Peek(sequence string) (version string, left int, now BlockClock) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.of(sequence)
	return b.version, len(b.numbers), p.clock
}

// Take takes up to n numbers, if the block still has this version.
func (p *ProxyBlocks) Take(sequence, version string, n int) []int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.of(sequence); b.version == version {
		return b.take(n)
	}
	return nil
}

// Exchange adds the numbers of a committed draw to the block, and takes up to n from its front. asked is from before the draw.
// If the numbers do not fit behind the block, Exchange returns them all.
func (p *ProxyBlocks) Exchange(sequence string, d *Drawn, asked BlockClock, n int) []int64 {
	if d.cache <= 1 || d.cycles { // numbers that are drawn ahead would make a cycle come round sooner
		p.End(sequence)
		return d.Numbers
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	b := p.of(sequence)
	beyond := func(x, y int64) bool { return x != y && (x < y) == d.descends }
	first, last := d.Numbers[0], d.Numbers[len(d.Numbers)-1]
	fits := b.filled <= b.ended || beyond(first, b.farthest)
	if b.version != d.Version || !fits && b.filled <= asked { // no other draw has overtaken this one, so the sequence was set back
		b.numbers, b.version, b.size, b.witness, fits = nil, d.Version, min(d.cache, blockMax), witness{}, true
	}
	if fits || beyond(last, b.farthest) {
		p.clock++
		b.farthest, b.filled = last, p.clock
	}
	if !fits || max(b.ended, p.ended) > asked {
		b.numbers = slices.DeleteFunc(b.numbers, func(number int64) bool { return !beyond(number, last) })
		return d.Numbers
	}
	b.numbers = append(b.numbers, d.Numbers...)
	taken := b.take(n)
	b.numbers = b.numbers[:min(len(b.numbers), proxyBlockMax)]
	return taken
}

// End drops the block of a sequence. Draws that are under way add nothing to the next one.
func (p *ProxyBlocks) End(sequence string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.blocks[sequence]; b != nil { // Peek makes it before any draw
		p.clock++
		b.numbers, b.ended = nil, p.clock
	}
}

// EndAll is End for all sequences.
func (p *ProxyBlocks) EndAll() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.endAllLocked()
}

func (p *ProxyBlocks) endAllLocked() {
	p.clock++
	p.blocks, p.ended = nil, p.clock
}

// of returns the block of a sequence, which may be new and empty. The caller holds mu.
func (p *ProxyBlocks) of(sequence string) *proxyBlock {
	b := p.blocks[sequence]
	if b != nil {
		return b
	}
	if len(p.blocks) >= proxyBlocksMax {
		p.endAllLocked()
	}
	if p.blocks == nil {
		p.blocks = make(map[string]*proxyBlock)
	}
	b = new(proxyBlock)
	p.blocks[sequence] = b
	return b
}

func (b *proxyBlock) take(n int) []int64 {
	n = min(n, len(b.numbers))
	taken := b.numbers[:n:n]
	b.numbers = b.numbers[n:]
	return taken
}
