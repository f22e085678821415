package dispatch

import (
	"shardproxy/proxy/backend"
	"shardproxy/proxy/session"
	"shardproxy/wire"
)

// checkPrivileges has a shard check the privileges that the statement itself needs, where the proxy's texts for it need others.
// If one of these texts is denied afterwards, PostgreSQL would have answered: see session.Statement.Denied.
func (s *sender) checkPrivileges(l *session.Lane, w *Finishing) error {
	const explain = "EXPLAIN "
	st := &backend.Statement{SQL: explain + w.SQL}
	if w.declare != "" {
		st.SQL = explain + InPlace(w.SQL, w.T.Utility.Prepare.Body)
	}
	if w.Bound != nil {
		st.Types = w.Bound.Statement.Types
	}
	client, _ := w.client()
	params := make([]int, client.Count())
	for i := range params {
		params[i] = i
	}
	rest, err := client.With(nil, params, nil, []byte{0, 0})
	if err != nil {
		return AsProtocol(err)
	}
	s.Answers.SendParse(l, st, session.ParseHidden)
	l.Pulls, l.Restore = nil, func(e *wire.Error) { e.Position = max(e.Position-len(explain), 0) }
	l.RunOwn("", rest, session.ExecutePull) // its rows are dropped
	err = s.Answers.Receive(l)
	l.Restore = nil
	return err
}

var errGatheredRights = wire.Errorf(wire.CodeFeatureNotSupported, "the rows of several shards would have to be collected with privileges that the role does not have").
	WithHint("Add a condition on the shard key, or grant SELECT on the tables below the view. For an aggregate, a materialized view needs no such grant. Write NATURAL JOIN with ON.")

var errMovingRights = wire.Errorf(wire.CodeFeatureNotSupported, "a row would have to move to another shard with privileges that the role does not have").
	WithHint("Grant SELECT, INSERT and DELETE on the table, and on tables whose rows live with its rows.")

var errReplayRights = wire.Errorf(wire.CodeFeatureNotSupported, "the written rows of a reference table would have to be copied to other shards with privileges that the role does not have").
	WithHint("Grant SELECT on the table, and the privilege to write for all of its columns. Or give all values in the statement.")
