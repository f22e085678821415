package clients

import (
	"testing"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

func newRegistry() *Registry {
	return NewRegistry(&cluster.Cluster{Pools: backend.NewPools(nil, backend.Limits{})})
}

// Numbers of sessions carry the proxy's tag, begin again at 1, and leave out 0 and what is taken.
func TestSessionNumbersCarryTheTag(t *testing.T) {
	const tag = 1023
	s := &Registry{tag: tag, byPID: map[uint32]*Client{tag<<TagShift | 1: {}}, lastPID: sessionsMax - 1}
	for _, want := range []uint32{tag<<TagShift | sessionsMax, tag<<TagShift | 2, tag<<TagShift | 3} {
		if got := s.nextPID(); got != want {
			t.Errorf("nextPID = %#x, want %#x", got, want)
		}
	}
	if tag<<TagShift|sessionsMax >= 1<<30 {
		t.Error("the numbers of the console begin below")
	}
}

// TestCancelBehindACancel: a session whose cancel waits for another that is on its way can still be looked at.
func TestCancelBehindACancel(t *testing.T) {
	c, be := New(newRegistry().cluster, nil, new(cluster.User)), new(backend.Conn)
	c.NoteBackend(be)
	wake := c.BeginWait()
	be.LockCancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		c.cancel(t.Context())
	}()
	<-wake
	if !c.has(be) { // it would wait for ever if the cancel held the session's lock
		t.Error("has(backend) = false, want true")
	}
	c.ForgetBackend(be)
	be.UnlockCancel()
	<-done
}

func TestCancelNeedsTheSecretOrTheRound(t *testing.T) {
	s := newRegistry()
	c := New(s.cluster, nil, new(cluster.User))
	c.Key.Secret = "abcd"
	if err := s.add(c, 1); err != nil {
		t.Fatal(err)
	}
	expect := func(after string, cancels uint32, victim bool) {
		t.Helper()
		if c.CancelCount() != cancels || c.IsVictim() != victim {
			t.Errorf("after %s: CancelCount, IsVictim = %d, %t, want %d, %t", after, c.CancelCount(), c.IsVictim(), cancels, victim)
		}
	}
	s.Cancel(t.Context(), wire.CancelKey{PID: c.Key.PID, Secret: "abce"})
	expect("a wrong secret", 0, false)
	s.Cancel(t.Context(), c.Key)
	expect("the right secret", 1, false)
	c.EndRound(time.Now())
	s.GiveWay(t.Context(), c.Key.PID, 0)
	expect("a deadlock of an earlier round", 1, false)
	s.GiveWay(t.Context(), c.Key.PID, 1)
	c.EndRound(time.Now())
	expect("a deadlock whose cancel may come late", 2, true)
	c.EndRound(time.Now())
	expect("a further round", 2, false)
}

func TestLimitsOnClients(t *testing.T) {
	s, limited, other := newRegistry(), &cluster.User{Name: "limited", MaxConnections: 1}, &cluster.User{Name: "other"}
	add := func(user *cluster.User, admitted bool) *Client {
		t.Helper()
		c := New(s.cluster, nil, user)
		if err := s.add(c, 2); (err == nil) != admitted {
			t.Errorf("add(%s) = %v, want admitted: %t", user.Name, err, admitted)
		}
		return c
	}
	first := add(limited, true)
	add(limited, false)
	add(other, true)
	add(other, false)
	s.remove(first)
	add(limited, true)
}
