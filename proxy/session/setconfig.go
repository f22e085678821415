package session

import (
	"encoding/binary"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/wire"
)

// The proxy answers a SELECT of set_config itself where settings.Keeper.Postponable allows that. In any doubt a shard runs the statement, and words the error.

const oneRowTag = "SELECT 1"

// answerSetConfig reports whether it has answered a request of the simple protocol.
func (s *runner) answerSetConfig(r *request) bool {
	if r.template.State.OnlySets == nil || r.prepared != nil || r.params != nil || r.copy != nil || s.stmt.Nesting > 0 {
		return false
	}
	list := s.settings.Postponable(r.template, &router.Args{SQL: r.sql, Literals: r.literals})
	if list == nil {
		return false
	}
	s.out.Write(setConfigHead(r.template))
	s.out.Write(s.postpone(list))
	s.out.Complete(oneRowTag)
	return true
}

// postpone gives the transaction the settings, and returns the DataRow of their statement. A text is the same in both formats.
func (s *runner) postpone(list []backend.Setting) []byte {
	s.settings.Postpone(list)
	values := make([]string, len(list))
	for i, e := range list {
		values[i] = e.Value
	}
	return wire.AppendDataRow(nil, values...)
}

func setConfigHead(t *router.Template) []byte {
	var fields []wire.Field
	for _, call := range t.State.OnlySets.Calls {
		fields = append(fields, wire.Field{Name: call.Column, Type: wire.OIDText})
	}
	return wire.AppendRowDescription(nil, fields)
}

// bindSetConfig makes a portal in the proxy for s.bindMessage. Its Execute must have arrived, so that no shard can join in between.
func (s *pipeline) bindSetConfig(p *prepared) (done bool, _ error) {
	t, b := p.template, &s.bindMessage
	if t.State.OnlySets == nil || !bindsTexts(b, t.State.OnlySets) {
		return false, nil
	}
	list := s.settings.Postponable(t, &router.Args{SQL: p.sql, Literals: p.literals, Params: b})
	if _, arrived := executionOf(s.client.In.Unread(), b.Portal); list == nil || !arrived {
		return false, nil
	}
	if s.names.takeParseReply(p) == lane.ParseReply {
		s.answers.local(lane.LocalParse)
	}
	at, err := s.newPortal(b.Portal)
	if err != nil {
		return true, err
	}
	formats, _ := b.ResultFormats()
	at.kind, at.prep, at.sets, at.head = ours, p, list, wire.WithFormats(setConfigHead(t), formats)
	s.answers.local(lane.LocalBind)
	return true, nil
}

// bindsTexts reports whether PostgreSQL would accept a Bind for the statement, and read all parameters as text.
func bindsTexts(b *wire.Bind, of *router.LocalSettings) bool {
	for i := range of.Params {
		if oid := b.ParamType(i); oid != 0 && oid != wire.OIDText && oid != wire.OIDVarchar {
			return false
		}
	}
	results, _ := b.ResultFormats()
	_, paramsValid := skipFormats(b.Rest, of.Params)
	rest, resultsValid := skipFormats(results, len(of.Calls))
	return b.Count() == of.Params && len(b.Types) <= 4*of.Params && paramsValid && resultsValid && len(rest) == 0
}

// skipFormats checks the list of format codes at the beginning of p, which is for a number of values.
func skipFormats(p []byte, values int) (rest []byte, valid bool) {
	if len(p) < 2 {
		return nil, false
	}
	count := int(binary.BigEndian.Uint16(p))
	for range count {
		if p = p[2:]; len(p) < 2 || binary.BigEndian.Uint16(p) > 1 {
			return nil, false
		}
	}
	return p[2:], count <= 1 || count == values
}
