package output

import "shardproxy/wire"

// Outcome is what the writers of an answer have said about it.
type Outcome struct {
	Rows  int64    // the count of the command tag; 1 for a portal that has given all rows that were asked for
	Empty bool     // the command tag has the count 0
	Kept  Messages // see Keep
}

// Watch has the outcome of the following answer noted in into, until stop. Calls nest: only the innermost one gets the notes.
func (o *Output) Watch(into *Outcome) (stop func()) {
	outer := o.watched
	o.watched = into
	return func() { o.watched = outer }
}

// Watched reports whether a Watch is in force. Otherwise writers may leave out NoteEnd.
func (o *Output) Watched() bool { return o.watched != nil }

// NoteEnd is for a writer of m, which is CommandComplete, PortalSuspended or EmptyQueryResponse.
func (o *Output) NoteEnd(m []byte) {
	switch w := o.watched; {
	case w == nil:
	case m[0] == 's':
		w.Rows, w.Empty = 1, false
	default:
		_, rows, counted := wire.SplitTag(Messages(m).Tag())
		w.Rows, w.Empty = rows, counted && rows == 0
	}
}

// Complete ends an answer with CommandComplete.
func (o *Output) Complete(tag string) { o.end(wire.AppendCommandComplete(o.Append(), tag)) }

// Suspend ends an answer with PortalSuspended.
func (o *Output) Suspend() { o.end(wire.AppendEmpty(o.Append(), 's')) }

func (o *Output) end(appended []byte) {
	o.NoteEnd(appended[len(o.Append()):])
	o.SetAppended(appended)
}

// Keep is Add for a message that the session counts as sent, such as ParameterStatus. The caller of Watch must add it again if it takes the answer back.
func (o *Output) Keep(m []byte) {
	if o.Add(m); o.watched != nil {
		o.watched.Kept = append(o.watched.Kept, m...)
	}
}

// Whole reports whether no byte after p has been sent or dropped.
func (o *Output) Whole(p Position) bool { return o.Holds(p) && !o.target.overflowed }
