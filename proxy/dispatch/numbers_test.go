package dispatch

import (
	"testing"

	"shardproxy/router"
	"shardproxy/wire"
)

func TestParameterType(t *testing.T) {
	for _, c := range []struct {
		verb         router.DrawVerb
		column, want uint32
	}{
		{router.DrawNext, wire.OIDText, wire.OIDInt8},
		{router.DrawSet, 0, wire.OIDInt8},
		{router.DrawDefault, wire.OIDText, wire.OIDText},
		{router.DrawComputed, wire.OIDFirstOwn, 0},
		{router.DrawPrepared, 0, wire.OIDText},
	} {
		if got := ParameterType(router.Draw{Verb: c.verb, Type: c.column}); got != c.want {
			t.Errorf("ParameterType(verb %d, type %d) = %d, want %d", c.verb, c.column, got, c.want)
		}
	}
}
