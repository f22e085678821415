package session

import (
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/topology"
)

// observer implements branch.Observer. A part with state of a transaction adds its lines here.
type observer struct{ *core }

func (s observer) ClientOf(b *branch.Branch) lane.Client { return &answersOf{s.answers, b} }
func (s observer) Entering(b *branch.Branch)             { s.settings.NoteEntering(b) }
func (s observer) Entered(b *branch.Branch)              { s.constraints.ListenFor(b) }
func (s observer) Dropping(b *branch.Branch)             { s.settings.Clean(b) }
func (s observer) Releasing()                            { s.settings.Settle() }
func (s observer) Preparing() error                      { return s.settings.BeforeRoleReset() }

func (s observer) RolledBackTo(savepoint int) {
	s.names.forgetBehind(savepoint)
	s.constraints.RollBackTo(savepoint)
	s.locate.Locked.Forget()
}

func (s observer) Ended() {
	s.names.forgetPortals()
	s.constraints.EndTransaction()
	s.locate.Locked.Forget()
}

func (s observer) Renumbered(old, now *topology.Snapshot) {
	s.names.portal.rename(old, now)
	for _, at := range s.names.portals {
		at.rename(old, now)
	}
}

func (s observer) HasPortal(shard topology.ShardID) bool {
	if shard == topology.NoShard {
		return len(s.names.portals) > 0 || s.names.portal.kind != noPortal
	}
	return s.names.hasPortalOn(shard)
}
