package dispatch

import (
	"context"

	"shardproxy/proxy/session"
)

// Parts are the parts of one session that run statements over several shards.
type Parts struct {
	Several   Several
	Sequences Sequences
	Copier    Copier
	Explainer Explainer
}

// Assemble gives each part pointers to the parts that it uses. attempt and computed each run a further statement within the client's: see sequences.
func (p *Parts) Assemble(
	c *session.Core, attempt func(context.Context, string) (row, caught string, err error), computed func(context.Context, string) (string, error),
) {
	p.Sequences = Sequences{Core: c, attempt: attempt, computed: computed}
	p.Several.Core, p.Several.sequences, p.Several.deferredStatement = c, &p.Sequences, p.Several.runDeferredText
	p.Copier = Copier{c, &p.Several, &p.Sequences}
	p.Explainer = Explainer{c}
	c.Planner.KeyNumber = p.Sequences.keyNumber
}
