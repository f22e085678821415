package session

import "shardproxy/proxy/cluster"

// Core holds the parts of a session that statements run on: the client, the backends, and the transaction. A part uses
// only the parts below it in this picture. Two functions lead back up, as they run further statements: Planner.KeyNumber and Residue.clean.
//
//	Planner                       the map, and the shards of a statement
//	Control, Residue              BEGIN, COMMIT, savepoints; state that triggers and functions leave on backends
//	Backends                      connections with the session's settings and transaction
//	Temporary                     the session's temporary tables
//	Answers                       what backends answer
//	InUse, Replicas, Quota        give backends back; which replica may answer; limits
//	Presence, Parameters, Names   how others see the session; its settings; its prepared statements and portals
//	Conversation                  the client, its transaction, round and statement
//
// Only the task that runs the session may use the fields, except where a field's comment says otherwise.
type Core struct {
	Conversation

	Names      Names
	Presence   Presence
	Parameters Parameters
	Quota      Quota
	Replicas   Replicas
	InUse      InUse
	Answers    Answers
	Temporary  Temporary
	Backends   Backends
	Control    Control
	Residue    Residue
	Planner    Planner
}

// Assemble gives each part pointers to the parts that it uses.
func (s *Core) Assemble(shared *cluster.Cluster) {
	talk := &s.Conversation
	s.Cluster, s.Parameters.Bound = shared, Unbound
	s.Names.Conversation = talk
	s.Presence.Conversation, s.Presence.Waiter.HungUp = talk, s.Presence.HungUp
	s.Parameters.Conversation = talk
	s.Quota.Conversation, s.Quota.presence, s.Quota.parameters = talk, &s.Presence, &s.Parameters
	s.Replicas = Replicas{talk, &s.Presence, &s.Quota}
	s.InUse = InUse{Conversation: talk, presence: &s.Presence, quota: &s.Quota, replicas: &s.Replicas, residue: &s.Residue}
	s.Answers = Answers{Conversation: talk, names: &s.Names, presence: &s.Presence, parameters: &s.Parameters, inUse: &s.InUse}
	s.Temporary = Temporary{Conversation: talk, parameters: &s.Parameters, answers: &s.Answers}
	s.Backends = Backends{talk, &s.Names, &s.Presence, &s.Parameters, &s.Quota, &s.Replicas, &s.InUse, &s.Answers}
	s.Control = Control{talk, &s.Names, &s.Presence, &s.Parameters, &s.Quota, &s.Replicas, &s.InUse, &s.Answers, &s.Backends, &s.Temporary, &s.Residue}
	s.Residue = Residue{talk, &s.Parameters, &s.Answers, &s.Temporary, &s.Control}
	s.Planner = Planner{
		Conversation: talk, names: &s.Names, presence: &s.Presence, parameters: &s.Parameters, inUse: &s.InUse, answers: &s.Answers,
		backends: &s.Backends, control: &s.Control, temporary: &s.Temporary, residue: &s.Residue,
	}
}
