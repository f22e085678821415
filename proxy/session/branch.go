package session

import (
	"bytes"
	"cmp"
	"slices"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
)

// branch is what the proxy knows of a transaction on one shard. A shard that was sent a write may have found nothing to change. It then has no transaction
// id, and takes no part in two phases.
type branch struct {
	identity      transaction.Identity // if the shard was asked for it
	wantsIdentity bool                 // a commit in one phase needs it: see wantIdentity
	identifies    *router.Odds         // of the first write, until noteIdentity
	probed        bool                 // the shard was sent nothing since that question
	changed       bool                 // the shard counts as a writer without that question, as after the tag UPDATE 1

	unnamed      unnamedPortal
	strayPortal  bool          // the client has replaced its unnamed portal: Close leaves with the next message
	policyValues *policyValues // those that the shard has
	givesTime    bool          // its own time is that of the whole transaction: see clock

	agrees  bool // its snapshot agrees with those of the other such lanes: see planner.agree
	anchors bool // among the lanes that agree, this one runs the statements that any shard can answer
	decides bool // PostgreSQL cannot prepare it, as it has declared a cursor WITH HOLD, or has a table of collected rows
	read    bool // it has read rows or entries

	// Statements for entries do a part of the commit in two phases ahead. These are names of that commit: see conversation.gidFor.
	recordOf string             // the shard has the record of its decision
	namedIn  string             // that record names this shard
	heldFor  string             // the shard holds the locks of transaction.HoldPartCondition
	held     transaction.Groups // for these groups
}

// leave notes that the transaction has ended on the lane.
func (l *lane) leave() {
	l.begun, l.reports, l.late, l.joined, l.branch = false, false, nil, nil, branch{}
}

// awaitsChange reports whether the lane was sent a write in its transaction, and is not yet known to have changed anything.
func (l *lane) awaitsChange() bool { return l.begun && l.wrote && !l.changed }

// showsChange reports whether the body of a CommandComplete is that of a statement which has most likely changed something. COPY has one
// tag for both directions.
func showsChange(tag []byte) bool {
	verb, _, _ := bytes.Cut(tag, []byte(" "))
	switch string(verb) {
	case "INSERT", "UPDATE", "DELETE", "MERGE", "CREATE", "ALTER", "DROP", "TRUNCATE":
		return !bytes.HasSuffix(tag, []byte(" 0\x00"))
	}
	return false
}

// mustTakePart reports whether the commit on a lane is known to have an effect. A notification has no transaction id before that.
func (s *control) mustTakePart(l *lane) bool {
	return l.changed || l.identity.XID != "" || l.temporary || l.shard == firstShard && s.held.notifies
}

// findWriters returns the lanes that must commit atomically. If the answers to the client's statements have not shown which these are, it asks the shards.
func (s *control) findWriters() ([]*lane, error) {
	var writers, asked []*lane
	known := 0
	for _, l := range slices.Clone(s.lanes) {
		if !l.begun || !l.wrote {
			continue
		}
		if err := s.answers.receive(l); err != nil {
			return nil, err
		}
		l.noteIdentity(true)
		if writers = append(writers, l); s.mustTakePart(l) {
			known++
		}
	}
	for _, l := range writers {
		if l.probed || l.identity.XID != "" || len(writers) == 1 && !l.wantsIdentity || known > 1 && s.mustTakePart(l) {
			continue
		}
		s.answers.askIdentity(l)
		l.sync()
		asked = append(asked, l)
	}
	s.answers.pushAll(asked)
	var failed error
	for _, l := range asked {
		failed = cmp.Or(failed, s.answers.receive(l))
	}
	return slices.DeleteFunc(writers, func(l *lane) bool { return l.probed && !s.mustTakePart(l) }), failed
}

// gidFor returns the name of the transaction's commit in two phases, if a shard decides it. The name changes with that shard.
func (s *conversation) gidFor(decider *lane) string {
	if name := s.shardName(decider.shard); s.tx.gid == "" || s.tx.decider != name {
		s.tx.gid, s.tx.decider = transaction.NewGID(s.cluster.Config.Cluster, name), name
	}
	return s.tx.gid
}
