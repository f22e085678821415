package output

import (
	"reflect"
	"testing"
)

func TestWatch(t *testing.T) {
	for tag, want := range map[string]Outcome{"INSERT 0 3": {Rows: 3}, "UPDATE 0": {Empty: true}, "CALL": {}} {
		o, _ := newOutput()
		var got Outcome
		o.Watch(&got)
		if o.Complete(tag); !reflect.DeepEqual(got, want) {
			t.Errorf("outcome of %s = %+v, want %+v", tag, got, want)
		}
		if o.Suspend(); got.Rows != 1 || got.Empty {
			t.Errorf("outcome of a suspended portal = %+v, want one row", got)
		}
	}
}

func TestKeepReachesTheInnermostWatch(t *testing.T) {
	o, client := newOutput()
	var outer, inner Outcome
	stopOuter := o.Watch(&outer)
	stopInner := o.Watch(&inner)
	o.Keep(messages("1"))
	o.Add(messages("D"))
	stopInner()
	o.Keep(messages("S"))
	stopOuter()
	o.Keep(messages("N"))
	o.Flush()
	expect(t, "the inner Kept", inner.Kept, "1")
	expect(t, "the outer Kept", outer.Kept, "S")
	expect(t, "the client's messages", client.got, "1DSN")
}

func TestMuteNests(t *testing.T) {
	o, _ := newOutput()
	unmute := o.Mute()
	if o.Mute()(); !o.Muted() {
		t.Error("Muted = false after the inner unmute, want true")
	}
	if unmute(); o.Muted() {
		t.Error("Muted = true after the outer unmute, want false")
	}
}
