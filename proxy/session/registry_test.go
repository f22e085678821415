package session

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
)

// Numbers of sessions carry the proxy's tag, begin again at 1, and leave out 0 and what is taken.
func TestSessionNumbersCarryTheTag(t *testing.T) {
	const tag = 1023
	s := &Registry{tag: tag, byPID: map[uint32]*clientSession{tag<<TagShift | 1: {}}, lastPID: sessionsMax - 1}
	for _, want := range []uint32{tag<<TagShift | sessionsMax, tag<<TagShift | 2, tag<<TagShift | 3} {
		if got := s.nextPID(); got != want {
			t.Errorf("%#x, want %#x", got, want)
		}
	}
	if tag<<TagShift|sessionsMax >= 1<<30 {
		t.Error("the numbers of the console begin below")
	}
}

// TestCancelBehindACancel: a session whose cancel waits for another that is on its way can still be looked at.
func TestCancelBehindACancel(t *testing.T) {
	s := NewRegistry(&cluster.Cluster{Pools: backend.NewPools(nil, backend.Limits{})}, nil, nil).blankSession()
	be := new(backend.Conn)
	s.lanes = []*lane{{conn: be}}
	wake := s.presence.beginWait()
	be.LockCancel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.inUse.cancel(t.Context())
	}()
	<-wake
	if !s.inUse.has(be) { // it would wait for ever if the cancel held the session's lock
		t.Error("has(backend) = false, want true")
	}
	s.presence.mu.Lock()
	s.lanes = nil
	s.presence.mu.Unlock()
	be.UnlockCancel()
	<-done
}

// TestRestingKeepsAll fails for a new field of a session, until somebody has decided whether it outlives a transaction. If it does, lastingState must keep it.
func TestRestingKeepsAll(t *testing.T) {
	kept := strings.Fields(`identity routes round requested messages parameters reads.base reads.mode
		reads.seen names.prepared names.unnamed names.parses numbers.History presence.seen`)
	dropped := strings.Fields(`cluster client lanes tx held expected visits trace asked out
		ignoresHold mustReport reportsKeys rerun stmt ran statements orphaned killed
		reads.now reads.failed reads.asked reads.from reads.doubted reads.goesOn reads.owed reads.doubt
		reads.blind reads.common reads.timed reads.usual reads.end
		names.binding names.doubted names.portals names.portal names.owed
		presence.mu presence.wake presence.phase presence.keeps presence.victim presence.defines presence.overdue
		presence.cancels presence.ending presence.cut presence.waiter
		quota.scatters quota.paced quota.beyond quota.limitedBy quota.limits inUse.spare answers.notifications answers.senders
		sequences.streams temporary.oids temporary.passing temporary.changed temporary.before temporary.unsure planner.revokeChoice planner.spans
		several.deferredStatement numbers.session numbers.locked numbers.drawn numbers.reusable sequences.computed
		several.merges runner.schemaRead runner.define rounds.repeat pipeline.bindMessage
		clock pipeline.formats pipeline.skip registry conn mayRest`)
	parts := make(map[reflect.Type]bool)
	var fields []reflect.StructField
	var walk func(of reflect.Type, prefix string)
	walk = func(of reflect.Type, prefix string) {
		parts[of] = true
		for f := range of.Fields() {
			name := prefix + f.Name
			switch {
			case slices.Contains(kept, name), slices.Contains(dropped, name):
				parts[f.Type] = true
			case f.Type.Kind() != reflect.Struct || !strings.HasPrefix(f.Type.PkgPath(), "shardproxy/"):
				f.Name = name
				fields = append(fields, f)
			case f.Anonymous:
				walk(f.Type, prefix)
			default:
				walk(f.Type, f.Name+".")
			}
		}
	}
	walk(reflect.TypeFor[clientSession](), "")
	for _, f := range fields {
		if f.Type.Kind() != reflect.Pointer || !parts[f.Type.Elem()] { // else it only leads to another part
			t.Errorf("%s is neither kept nor dropped when a client rests", f.Name)
		}
	}
}
