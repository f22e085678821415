package proxy

import (
	"context"
	"testing"

	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// A CancelRequest is passed on with the tag of its key, where it is not of a session here; and never one that came from a peer.
func TestCancelIsPassedOn(t *testing.T) {
	type forwarded struct {
		tag, pid uint32
		secret   string
	}
	var got []forwarded
	k := newKit(t, func(cfg *cluster.Config) {
		cfg.Peers.Tag = 7
		cfg.Peers.Forward = func(_ context.Context, tag, pid uint32, secret string) {
			got = append(got, forwarded{tag, pid, secret})
		}
	})
	s, mine := k.srv, k.connect()
	for _, key := range []wire.CancelKey{
		{PID: mine.pid, Secret: string(mine.key)}, // here
		{PID: mine.pid, Secret: "theirs"},         // of a peer with our tag
		{PID: 9<<clients.TagShift | 4, Secret: "x"},
		{PID: 5, Secret: "x"},         // of a proxy that is alone
		{PID: 1<<30 | 5, Secret: "x"}, // of a console
	} {
		s.Cancel(t.Context(), key)
		s.CancelHere(t.Context(), key)
	}
	want := []forwarded{{7, mine.pid, "theirs"}, {9, 9<<clients.TagShift | 4, "x"}}
	if len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("passed on: %v, want %v", got, want)
	}
}
