package dispatch

import (
	"bytes"
	"cmp"
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/router"
)

// A frequent read by the simple protocol also leaves as a prepared statement if it needs several shards (docs/decisions/0071-repeated-statements-are-prepared.md).
// If a shard refuses that statement, the whole read runs again as text. So the read must be the only statement of its transaction.

// noValues begins the body of a Bind without parameters. The formats of the result follow.
var noValues = []byte{0, 0, 0, 0}

// prepareRepeated replaces the text of queries by a prepared statement, if they all have the same frequent text. It returns nil if it has changed nothing.
func (s *statement) prepareRepeated(queries []boundQuery) *router.Parameterised {
	if s.stmt.Extended || s.tx.Open || s.Nested || !s.stmt.Attempt.OnlyStatement || s.Template.Traits.Write || s.stmt.History.Retries.Times > 0 ||
		!s.stmt.HoldsAnswer() {
		return nil
	}
	first := queries[0]
	differs := func(q boundQuery) bool {
		return q.statement.SQL != first.statement.SQL || !bytes.Equal(q.bind, first.bind)
	}
	if first.statement.Name != "" || !bytes.HasPrefix(first.bind, noValues) || slices.ContainsFunc(queries[1:], differs) {
		return nil
	}
	name, p, ok := s.fanout.Repeated(s.Template, first.statement.SQL)
	if !ok || p.TypeCheck != "" {
		return nil
	}
	values := lane.BindTexts(p.Values...)
	statement := &backend.Statement{Name: name + lane.RepeatedSuffix, SQL: p.SQL, Types: p.Types}
	bind := slices.Concat(values[:len(values)-len(lane.PlainResult)], first.bind[len(noValues):])
	for i := range queries {
		queries[i].statement, queries[i].bind = statement, bind
	}
	return &p
}

// bindRepeated calls take, which binds a statement of prepareRepeated. If a shard refuses that, it returns the error by which the read runs again.
func (s *statement) bindRepeated(p *router.Parameterised, statement *backend.Statement, branches []*branch.Branch, take func() error) error {
	for _, b := range branches {
		b.OwnErrors = true
	}
	err := take()
	for _, b := range branches {
		if b.OwnErrors = false; err != nil && b.InUse {
			b.Conn.Spoil(statement)
		}
	}
	e, refused := err.(*lane.ServerError)
	if !refused {
		return err
	}
	if e.Position = 0; e.Reported().Interrupted() || !s.stmt.RetractAnswer() {
		return err
	}
	p.Failed()
	defer s.out.Mute()()
	return cmp.Or(s.branches.SyncAll(branches), error(&attempt.StaleError{Ours: s.client.Routes.Snap.Epoch, Undone: true}))
}
