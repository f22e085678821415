package firing

import "slices"

// Log is what the triggers of one statement have left for the proxy. Shards are known by their names. The zero value is empty.
type Log struct {
	deferred []Deferred
	counts   *counts // nil until needed
}

// Deferred is a statement that a trigger has left for other shards.
type Deferred struct {
	Text        []byte // as the shard has reported it
	Depth       int    // how many deferred statements have led to it
	Owner       string // the role with which PostgreSQL would run it; "": the session's role
	OfStatement bool   // its trigger is FOR EACH STATEMENT
	Piece       int    // see Log.NumberPiece
}

type counts struct {
	deferred map[string]int            // how often each deferred statement has counted
	first    string                    // the first shard that reported deferred statements in the current step of the cascade
	reported map[string]map[string]int // how often a shard has reported each deferred statement in that step
	pieces   map[string]int            // how many pieces of an INSERT a shard has run

	numbered int            // see NumberPiece
	piece    map[string]int // see SetPiece

	notices map[string]int // how often each notice was passed on
	raised  map[raised]int
}

// raised is a notice within one answer of a shard.
type raised struct {
	shard  string
	answer uint32
	notice string
}

// Add adds the deferred statements of one report of a shard, without the repeated ones of triggers FOR EACH STATEMENT.
func (t *Log) Add(shard string, deferred []Deferred) {
	if !slices.ContainsFunc(deferred, func(e Deferred) bool { return e.OfStatement }) {
		t.deferred = append(t.deferred, deferred...)
		return
	}
	f := t.counted()
	if f.first == "" {
		f.first = shard
	}
	if f.reported[shard] == nil {
		f.reported[shard] = map[string]int{}
	}
	// A deferred statement of the first shard that this shard lacks may be the same one with other values, such as the time.
	varying := 0
	for text := range f.reported[f.first] {
		if shard != f.first && !slices.ContainsFunc(deferred, func(e Deferred) bool { return string(e.Text) == text }) {
			varying++
		}
	}
	pieces := max(f.pieces[shard], 1)
	afterRows := false
	for _, e := range deferred {
		if afterRows = afterRows || !e.OfStatement; e.OfStatement {
			text := string(e.Text)
			f.reported[shard][text]++
			times := (f.reported[shard][text] + pieces - 1) / pieces
			if times <= f.deferred[text] {
				same := func(d Deferred) bool { return d.OfStatement && string(d.Text) == text }
				if at := slices.IndexFunc(t.deferred, same); afterRows && at >= 0 { // it follows the rows of this shard, too
					t.deferred = append(slices.Delete(t.deferred, at, at+1), e)
				}
				continue
			}
			if f.deferred[text] = times; varying > 0 {
				varying--
				continue
			}
		}
		t.deferred = append(t.deferred, e)
	}
}

// Take removes the deferred statements, and returns them in the order in which they are to run.
func (t *Log) Take() (list []Deferred) {
	list, t.deferred = t.deferred, nil
	slices.SortStableFunc(list, func(a, b Deferred) int { return a.Piece - b.Piece })
	return list
}

// CountPiece notes that a shard runs one more piece of the statement.
func (t *Log) CountPiece(shard string) { t.counted().pieces[shard]++ }

// NumberPiece returns the number of the next piece of an INSERT. The deferred statements of a piece run before those of the next piece.
func (t *Log) NumberPiece() int {
	t.counted().numbered++
	return t.counts.numbered
}

// SetPiece notes to which piece the next deferred statements of a shard belong.
func (t *Log) SetPiece(shard string, number int) { t.counted().piece[shard] = number }

// Piece returns the number of SetPiece, or 0.
func (t *Log) Piece(shard string) int {
	if t.counts == nil {
		return 0
	}
	return t.counts.piece[shard]
}

// NextCascade notes that later reports come from the next step of a cascade.
func (t *Log) NextCascade() {
	if f := t.counts; f != nil {
		f.first = ""
		clear(f.reported)
		clear(f.pieces)
	}
}

// NextStatement notes that later reports come from another statement, which fires its triggers anew.
func (t *Log) NextStatement() { t.counts = nil }

// CountNotice counts a notice of a trigger FOR EACH STATEMENT, and reports whether another run of the trigger has given it already.
// answer tells the answers of one shard apart.
func (t *Log) CountNotice(shard string, answer uint32, notice string) (repeated bool) {
	f, at := t.counted(), raised{shard, answer, notice}
	if f.raised[at]++; f.raised[at] <= f.notices[notice] {
		return true
	}
	f.notices[notice]++
	return false
}

func (t *Log) counted() *counts {
	if t.counts == nil {
		t.counts = &counts{
			deferred: map[string]int{}, reported: map[string]map[string]int{}, pieces: map[string]int{},
			notices: map[string]int{}, raised: map[raised]int{}, piece: map[string]int{},
		}
	}
	return t.counts
}
