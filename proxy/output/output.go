package output

import (
	"slices"

	"shardproxy/wire"
)

// Output is the destination of all messages for one client.
type Output struct {
	stream *wire.Stream
	round  Position // see BeginRound
	muted  bool
	corked bool
	hold   int // bytes: see Hold

	collected []byte // the answers of all open calls of Collect, the innermost last
	target    target
	watched   *Outcome
}

// Position is a point between two messages of an Output. Later points are greater.
type Position int64

// Never is a Position that no Output holds.
const Never Position = -1

// To returns an Output that writes to stream.
func To(stream *wire.Stream) Output { return Output{stream: stream} }

// Write implements wire.Sink. It may send the output so far.
func (o *Output) Write(p []byte) {
	switch t := &o.target; {
	case t.divert != nil:
		t.divert(p)
	case t.collects && int(o.Position()-t.start)+len(p) > t.bytesMax:
		t.overflowed = true
	case t.collects, o.stream.Unsent()+len(p) <= o.hold:
		o.Add(p)
	default:
		o.stream.Write(p)
	}
}

// Pause implements wire.Sink: the client gets the output so far, unless it is held back.
func (o *Output) Pause() {
	if !o.corked && o.hold == 0 && !o.target.collects {
		o.stream.Pause()
	}
}

// Err implements wire.Sink.
func (o *Output) Err() error { return o.stream.Err() }

// Add appends whole messages. Unlike Write it sends nothing, and knows no limit and no DivertRows.
func (o *Output) Add(messages []byte) { o.SetAppended(append(o.Append(), messages...)) }

// Append is Add without a copy. The caller appends messages to the result, and passes it to SetAppended.
func (o *Output) Append() []byte {
	if o.target.collects {
		return o.collected
	}
	return o.stream.Append()
}

// SetAppended completes Append.
func (o *Output) SetAppended(b []byte) {
	if o.target.collects {
		o.collected = b
	} else {
		o.stream.SetAppended(b)
	}
}

// Flush sends the output, also the held part. Of collected answers it sends only leading notices.
func (o *Output) Flush() error {
	if len(o.collected) > 0 && !o.target.overflowed {
		n := Messages(o.collected).leadingNotices()
		o.stream.Write(o.collected[:n])
		o.collected = slices.Delete(o.collected, 0, n)
	}
	return o.stream.Flush()
}

// BeginRound notes that the answers of a further round follow, and returns their position. It must not be called within Collect.
func (o *Output) BeginRound() Position {
	o.round = o.Position()
	return o.round
}

// FlushEarlierRounds sends the output before BeginRound. The current round can still run again afterwards.
func (o *Output) FlushEarlierRounds() { o.stream.FlushTo(int64(o.round)) }

// Mute is for a client that has got an error. Until unmute, lanes drop the answers of shards. Calls nest.
func (o *Output) Mute() (unmute func()) {
	before := o.muted
	o.muted = true
	return func() { o.muted = before }
}

// Muted reports whether a Mute is in force.
func (o *Output) Muted() bool { return o.muted }

// Cork keeps Pause from sending, until Uncork. A few kilobytes of output can then be taken back.
func (o *Output) Cork() { o.corked = true }

// Uncork ends Cork.
func (o *Output) Uncork() { o.corked = false }

// Hold keeps Pause and Write from sending, as long as at most bytes are unsent. Calls nest.
func (o *Output) Hold(bytes int) (release func()) {
	before := o.hold
	o.hold = max(before, bytes)
	return func() { o.hold = before }
}

// Holding reports whether a Hold is in force.
func (o *Output) Holding() bool { return o.hold > 0 }

// Position returns the end of the output so far.
func (o *Output) Position() Position { return Position(o.stream.Given()) + Position(len(o.collected)) }

// Holds reports whether no byte after p has been sent.
func (o *Output) Holds(p Position) bool { return int64(p) >= o.stream.BytesWritten }

// TakeBack removes the output after p. It returns false, and removes nothing, if a part has been sent.
func (o *Output) TakeBack(p Position) bool {
	if !o.Holds(p) {
		return false
	}
	o.collected = o.collected[:o.offsetOf(p)]
	return o.stream.TakeBack(min(int64(p), o.stream.Given()))
}

// offsetOf returns how many collected bytes lie before p.
func (o *Output) offsetOf(p Position) int {
	return min(max(int(int64(p)-o.stream.Given()), 0), len(o.collected))
}
