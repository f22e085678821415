package session

import "shardproxy/proxy/cluster"

// core holds the parts of a session that statements run on: the client, the backends, and the transaction. A part uses
// only the parts below it in this picture. Two functions lead back up, as they run further statements:
// planner.revokeChoice and residue.clean.
//
//	planner                       the map, and the shards of a statement
//	control, residue              BEGIN, COMMIT, savepoints; state that triggers and functions leave on backends
//	backends                      connections with the session's settings and transaction
//	temporary                     the session's temporary tables
//	answers                       what backends answer
//	inUse, replicas, quota        give backends back; which replica may answer; limits
//	presence, parameters, names   how others see the session; its settings; its prepared statements and portals
//	conversation                  the client, its transaction, round and statement
//
// Only the task that runs the session may use the fields, except where a field's comment says otherwise.
type core struct {
	conversation

	names      names
	presence   presence
	parameters parameters
	quota      quota
	replicas   replicas
	inUse      inUse
	answers    answers
	temporary  temporary
	backends   backends
	control    control
	residue    residue
	planner    planner
}

// assemble gives each part pointers to the parts that it uses.
func (s *core) assemble(shared *cluster.Cluster) {
	talk := &s.conversation
	s.cluster, s.stmt, s.parameters.bound = shared, new(statementState), unbound
	s.names.conversation = talk
	s.presence.conversation, s.presence.waiter.HungUp = talk, s.presence.hungUp
	s.parameters.conversation = talk
	s.quota.conversation, s.quota.presence, s.quota.parameters = talk, &s.presence, &s.parameters
	s.replicas = replicas{talk, &s.presence, &s.quota}
	s.inUse = inUse{conversation: talk, presence: &s.presence, quota: &s.quota, replicas: &s.replicas, residue: &s.residue}
	s.answers = answers{conversation: talk, names: &s.names, presence: &s.presence, parameters: &s.parameters, inUse: &s.inUse}
	s.temporary = temporary{conversation: talk, parameters: &s.parameters, answers: &s.answers}
	s.backends = backends{talk, &s.names, &s.presence, &s.parameters, &s.quota, &s.replicas, &s.inUse, &s.answers}
	s.control = control{talk, &s.names, &s.presence, &s.parameters, &s.quota, &s.replicas, &s.inUse, &s.answers, &s.backends, &s.temporary, &s.residue}
	s.residue = residue{talk, &s.parameters, &s.answers, &s.temporary, &s.control}
	s.planner = planner{
		conversation: talk, names: &s.names, presence: &s.presence, parameters: &s.parameters, inUse: &s.inUse, answers: &s.answers,
		backends: &s.backends, control: &s.control, temporary: &s.temporary, residue: &s.residue,
	}
}
