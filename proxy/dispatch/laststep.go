package dispatch

import (
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/topology"
	"shardproxy/wire"
)

// lastStep runs the last step on w.first, over the rows of all shards.
func (s *Finisher) lastStep(w *Finishing) error {
	l := w.First
	if !slices.Contains(s.Lanes, l) {
		return wire.Errorf(wire.CodeInternalError, "the backend for the last step is gone")
	}
	if w.copied != nil {
		return s.copyLast(w)
	}
	_, formats := w.client()
	st, rest, err := s.overRows(w, w.f.Final(w.columns), formats)
	if err != nil {
		return err
	}
	portal := session.OwnPortal
	if s.Extended {
		portal = w.Portal
	}
	if w.known {
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
		if err := checkRoundTrips(l.Rows, w.pulled()); err != nil {
			return err
		}
		s.Answers.SendParse(l, st, session.ParseProbe)
	} else if err := s.checkLastStep(w, st); err != nil {
		return err
	}
	if w.declare != "" {
		st = &backend.Statement{SQL: w.declare + " " + st.SQL, Types: st.Types}
		s.Answers.SendParse(l, st, session.ParseProbe)
	}
	l.Restore = noPosition
	if w.into != nil {
		l.Pulls = append(l.Pulls[:0], w.into)
		l.RunOwn(st.Name, rest, session.ExecutePull)
		err := s.Answers.Receive(l)
		l.Pulls, l.Restore = nil, nil
		return err
	}
	l.Send(func(dst []byte) []byte { return wire.AppendBind(dst, portal, st.Name, rest) })
	l.Await(session.BindHidden)
	l.Send(func(dst []byte) []byte { return wire.AppendExecute(dst, portal, w.Limit) })
	if s.Extended {
		l.Await(session.ExecuteReply)
		defer func() { l.Restore = nil }()
		return s.Answers.Receive(l)
	}
	l.Await(session.ExecuteTag)
	l.Send(func(dst []byte) []byte { return wire.AppendClose(dst, 'P', portal) })
	l.Await(session.ClosePortal)
	if err := s.Answers.Receive(l); err != nil {
		return err
	}
	s.Complete(l.Tag)
	return nil
}

// overRows gives a statement that runs sql over the rows of all inputs, and the Rest of its Bind message. The inputs'
// rows are moved into that message.
func (s *Finisher) overRows(w *Finishing, sql string, formats []byte) (*backend.Statement, []byte, error) {
	var arrays [][]byte
	for i := range w.inputs {
		arrays = append(arrays, w.inputs[i].Arrays(len(w.columns[i]))...)
	}
	types := withArrays(s.typesOf(w, w.f.FinalParams), len(arrays))
	for i, c := range slices.Concat(w.columns...) {
		if c.Raw {
			binary.BigEndian.PutUint32(arrays[i][8:], wire.OIDBytea) // behind the number of dimensions and the flag for NULLs
			binary.BigEndian.PutUint32(types[len(types)-4*(len(arrays)-i):], wire.OIDByteaArray)
		}
	}
	client, _ := w.client()
	rest, err := client.With(nil, w.f.FinalParams, arrays, formats)
	if err != nil {
		return nil, nil, AsProtocol(err)
	}
	return s.statementOf(w, sql, types, true), rest, nil
}

// copyLast is lastStep for COPY (query) TO STDOUT, so that PostgreSQL writes the data in the format of the COPY. COPY
// takes no parameters: the rows of the shards are written into its text.
func (s *Finisher) copyLast(w *Finishing) error {
	l, c := w.First, w.copied
	if !w.known {
		st := &backend.Statement{SQL: w.f.Final(w.columns), Types: withArrays(nil, len(slices.Concat(w.columns...)))}
		if err := s.checkLastStep(w, st); err != nil {
			return err
		}
	}
	fields, err := wire.RowDescription(w.Answer[5:])
	if err != nil {
		return s.Answers.Lose(l, err)
	}
	names := make([]string, len(fields))
	for i, f := range fields {
		names[i] = topology.Identifier(f.Name)
	}
	var arrays []string
	for i := range w.inputs {
		arrays = append(arrays, w.inputs[i].Literals(len(w.columns[i]))...)
	}
	final := w.f.FinalOf(w.columns, func(i int) string { return arrays[i] })
	l.Query("COPY (SELECT * FROM ("+final+") AS q("+strings.Join(names, ", ")+")"+c.tail, session.QueryTag)
	if err := s.copyFrom(l, c.stmt, true, true); err != nil {
		return err
	}
	if err := s.Answers.Receive(l); err != nil {
		return restored(err, noPosition)
	}
	s.Client.SetAppended(wire.AppendEmpty(s.Client.Append(), 'c'))
	s.Complete(l.Tag)
	return nil
}
