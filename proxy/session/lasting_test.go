package session

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"shardproxy/proxy/transaction"
)

// The fields of a session's parts, by the names of the parts in core.
const (
	keptFields = `sessions client.identity client.Routes client.MinMessages client.round client.requested client.seen
	params.Values reads.Lasting branches.Home.State numbers.History names.prepared names.unnamed names.parses`

	droppedFields = `cluster out stmt tx round.block round.roundState
	client.In client.Out client.IgnoresHold client.Asked client.visits client.trace client.registry client.socket client.session
	client.mu client.conns client.wake client.phase client.keeps client.victim client.defines client.overdue client.cancels
	client.ending client.cut client.killed client.mayRest client.Waiter
	quota.Scatters quota.paced quota.beyond quota.keys quota.limitedBy quota.limits
	reads.Now reads.failed reads.Asked reads.doubted reads.GoesOn reads.Blind reads.Common reads.timed reads.Usual reads.End
	branches.observer branches.All branches.spare branches.held branches.orphaned branches.Clock.ofTransaction branches.Clock.ofStatement
	branches.Temporaries.oids branches.Temporaries.passing branches.Temporaries.changed branches.Temporaries.before branches.Temporaries.unsure
	fanout.merges settings.expected numbers.session numbers.locked numbers.drawn numbers.reusable locate.constraints
	constraints.deferredStatement constraints.changes constraints.triggers constraints.rights constraints.mustReport constraints.reportsKeys
	constraints.open dispatch.session copier.drawValues
	names.binding names.doubted names.portals names.portal names.owed answers.notifications answers.senders
	rounds.repeat rounds.saved rounds.recalled rounds.ran rounds.statements runner.spans runner.schemaRead locate.Locked
	pipeline.bindMessage pipeline.formats pipeline.skip fanout.scratch settings.wantsModules rounds.cost`
)

// TestRestingKeepsAll fails for a new field of a session, until somebody has decided whether it outlives a transaction.
// If it does, lastingState must keep it, or clients.resting for a field of the client.
func TestRestingKeepsAll(t *testing.T) {
	listed := strings.Fields(keptFields + " " + droppedFields)
	parts := map[reflect.Type]bool{reflect.TypeFor[*transaction.Block](): true} // a further pointer to a part is no state
	for f := range reflect.TypeFor[core]().Fields() {
		parts[f.Type] = f.Type.Kind() == reflect.Pointer
	}
	var walk func(of reflect.Type, prefix string)
	walk = func(of reflect.Type, prefix string) {
		for f := range of.Fields() {
			name, inner := prefix+f.Name, f.Type
			if inner.Kind() == reflect.Pointer && (of == reflect.TypeFor[core]() || f.Anonymous && !parts[inner]) {
				parts[inner], inner = true, inner.Elem()
			}
			switch at := slices.Index(listed, name); {
			case at >= 0:
				listed = slices.Delete(listed, at, at+1)
			case parts[inner]:
			case inner.Kind() != reflect.Struct || !strings.HasPrefix(inner.PkgPath(), "shardproxy/"):
				t.Errorf("%s is neither kept nor dropped when a client rests", name)
			case f.Anonymous:
				walk(inner, prefix)
			default:
				walk(inner, name+".")
			}
		}
	}
	if walk(reflect.TypeFor[clientSession](), ""); len(listed) > 0 {
		t.Errorf("the lists have fields that do not exist: %s", listed)
	}
}
