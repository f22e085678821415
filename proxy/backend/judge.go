package backend

import "shardproxy/topology/inspect"

// Trouble says why a node is not used.
type Trouble uint8

const (
	Fine     Trouble = iota
	Silent           // it does not answer
	Demoted          // the last known primary is a replica now, and no other primary has been found
	Rival            // it claims to be the primary, but another node is
	Unproven         // it claims to be the primary, but may have been overtaken: the map's primary has never answered
	Astray           // it is a replica on another timeline than the primary: it follows another server, or none yet
	Foreign          // it has the data of another cluster
	Pooled           // it is a pooler that gives the same server session to several clients in turn
	Restored         // its data is older than what the shard had: it was restored from a backup
)

var troubles = [...]string{
	Fine: "", Silent: "does not answer", Demoted: "is a primary no more, and no other has been found",
	Rival: "says that it is the primary, but has been overtaken", Unproven: "says that it is the primary, but that of the map may be ahead of it",
	Astray: "does not follow the primary", Foreign: "has the data of another cluster",
	Pooled:   "is a pooler that shares sessions between transactions: name the address of PostgreSQL itself",
	Restored: "was restored from an older backup",
}

func (t Trouble) String() string {
	if int(t) < len(troubles) {
		return troubles[t]
	}
	return "is not used"
}

// Alarm reports whether an operator has to look after the node: it works, but not for the shard.
func (t Trouble) Alarm() bool { return t >= Rival }

// sight is what is known of one node when judge compares the nodes of a shard.
type sight struct {
	inspect.Standing      // the node's last answer; the zero value: it has never answered
	silent           bool // it does not answer
	pooled           bool // it is a pooler (PoolerError): nothing else is known of it
	restored         bool // its data is older than what was seen of the shard
}

// lineage identifies the primary of a shard. It tells the primary from earlier ones, and from servers of other
// clusters.
type lineage struct {
	at       int    // index of the primary in the order of the map
	system   uint64 // 0 until a primary has been found
	timeline uint32
	risen    bool // the primary was promoted while this proxy watched: an earlier node of the map on the same timeline is then a copy, not the primary
}

// judge finds the primary among the nodes of a shard. nodes has the order of the map, whose own primary stands first.
//
// The primary is the node that claims to be it on the highest timeline, because each promotion raises the timeline.
// Among several on one timeline it is the map's primary, else the last known one. A node on a lower timeline than the
// last known primary has been overtaken, even if that primary does not answer any more. Where no node qualifies, the
// last known primary stays, with a trouble.
//
// Before a primary has been found, the timelines of the replicas tell the least that it can have.
// kept says that the proxies keep the map up to date, so that the map's primary was the last one.
// Until that node has answered, no other is taken for the primary: an old primary that was started again could not be distinguished from its successor.
func judge(nodes []sight, last lineage, kept bool) (lineage, []Trouble) {
	system := last.system
	for i := 0; system == 0 && i < len(nodes); i++ {
		system = nodes[i].System
	}
	least := last.timeline
	for _, n := range nodes {
		if last.timeline == 0 && n.System == system && !n.restored {
			least = max(least, n.Timeline)
		}
	}
	found := -1
	for i, n := range nodes {
		if n.silent || n.pooled || n.restored || n.System != system || n.Replica || n.Timeline < least || system == 0 {
			continue
		}
		if kept && last.timeline == 0 && i > 0 && nodes[0].System == 0 {
			continue
		}
		if found < 0 || n.Timeline > nodes[found].Timeline || n.Timeline == nodes[found].Timeline && i == last.at && (found != 0 || last.risen) {
			found = i
		}
	}
	// While the last known primary is away, a second node on its timeline may be a copy of it that somebody has
	// started.
	if old := nodes[last.at]; (found > 0 || last.risen) && found >= 0 && found != last.at && (old.silent || old.restored) &&
		nodes[found].Timeline == last.timeline {
		found = -1
	}
	next := last
	if found >= 0 {
		rises := last.timeline != 0 && nodes[found].Timeline > last.timeline
		next = lineage{at: found, system: system, timeline: nodes[found].Timeline, risen: rises || found == last.at && last.risen}
	}
	all := make([]Trouble, len(nodes))
	for i, n := range nodes {
		all[i] = n.trouble(i == next.at, found >= 0, system, next.timeline)
	}
	return next, all
}

// trouble judges one node, once the primary and its timeline are known.
func (n sight) trouble(primary, found bool, system uint64, timeline uint32) Trouble {
	switch {
	case n.silent:
		return Silent
	case n.pooled:
		return Pooled
	case n.System == 0: // it has not been asked yet: what the map says holds
		return Fine
	case n.System != system:
		return Foreign
	case n.restored && primary:
		return Restored
	case primary && found:
		return Fine
	case !n.Replica && timeline == 0:
		return Unproven
	case !n.Replica:
		return Rival
	case primary:
		return Demoted
	case timeline != 0 && n.Timeline != timeline:
		return Astray
	}
	return Fine
}

// surely reports whether the primary that was found is certain, and does not just stand in for the map's primary
// because that cannot be asked.
func surely(nodes []sight, found lineage) bool {
	old := nodes[0]
	return found.at > 0 && old.System != 0 && (old.System != found.system || old.Replica || old.restored || old.Timeline < found.timeline)
}
