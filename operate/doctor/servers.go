package doctor

import (
	"cmp"
	"fmt"
	"time"

	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
	"shardproxy/topology/inspect"
)

const (
	versionMin = 140_000     // as server_version_num; earlier versions lack functions that the proxy calls
	skewMax    = time.Second // largest difference of clocks; with more, times from different shards cannot be compared
)

// judgePrimaries checks each primary, and that no two shards are the same database.
func (x *examination) judgePrimaries(shards []shardVisit) {
	answer, reference := 0, first(shards)
	identities := make(map[string]string) // identity → shard
	for i := range shards {
		v := &shards[i]
		is := func(status Status, detail, hint string) { x.notes.add(checkPrimaries, status, v.Name, detail, hint) }
		if v.primary.err != nil {
			is(Error, fmt.Sprintf("the primary %s %s", v.primary.node.Address(), unanswered(v.primary.err)),
				"Look after the server, and whether the service user may log in. If another node was promoted: shardctl node primary.")
			continue
		}
		if v.primary.recovery {
			is(Error, fmt.Sprintf("the primary %s is in recovery: it is a replica", v.primary.node.Address()),
				"shardctl node primary names the node that was promoted.")
			continue
		}
		answer++
		if x.KeptOut != nil {
			if err := x.KeptOut(v.Name); err != nil {
				is(Error, err.Error(), "shardctl shard restore "+v.Name+" tells what it lacks, and brings it back.")
			}
		}
		x.judgeServer(shards, reference, v, is)
		if other, ok := identities[v.primary.identity]; ok {
			is(Error, fmt.Sprintf("%s is the same database as that of shard %s", v.primary.node.Address(), other),
				"Two names lead to one server: give each shard a database of its own, before rows are counted twice.")
		}
		identities[v.primary.identity] = v.Name
		if v.primary.partly != nil {
			is(Warning, "not all could be looked at: "+v.primary.partly.Error(), "Look at the rights of the service user.")
		}
	}
	x.judgeConnections(shards)
	x.notes.ok(checkPrimaries, "%s", agree(answer, "primary", "answers and takes writes", "answer and take writes"))
}

// judgeServer checks the version, the settings and the clock of a primary.
func (x *examination) judgeServer(shards []shardVisit, reference, v *shardVisit, is func(status Status, detail, hint string)) {
	p := &v.primary
	if p.version < versionMin {
		is(Error, "PostgreSQL "+versionText(p.version)+" is too old", "PostgreSQL 14 is the oldest that works.")
	}
	if majorOf(p.version) > inspect.NewestMajor {
		is(Warning, fmt.Sprintf("PostgreSQL %d is newer than this proxy, which knows %d at most", majorOf(p.version), inspect.NewestMajor),
			"Upgrade shardproxy. It refuses syntax and options that it does not know, but it is not tested with this version.")
	}
	if majorOf(p.version) != majorOf(reference.primary.version) {
		is(Warning, fmt.Sprintf("PostgreSQL %d here, %d on %s", majorOf(p.version), majorOf(reference.primary.version), reference.Name),
			"Bring all shards to one major version: answers may differ in details.")
	}
	if p.preparedMax == 0 && len(shards) > 1 {
		is(Error, "max_prepared_transactions is 0: no transaction can write on this shard and another one",
			"Set it to at least the number of connections that may commit at a time, and restart the server.")
	}
	if p.preparedMax == 0 && len(shards) == 1 {
		is(Warning, "max_prepared_transactions is 0: no second shard can be added",
			"Set it to at least the number of connections that may commit at a time. That needs a restart: set wal_level = logical with it.")
	}
	if p.replicationMax == 0 {
		is(Warning, "max_replication_slots or max_wal_senders is 0: no key range can be moved from or to this shard",
			"Set both to 10 or more and restart the server, before the first move.")
	}
	if p.walLevel != "logical" {
		is(Warning, "wal_level is "+p.walLevel+": no key range can be moved away from this shard",
			"Set it to logical and restart the server, before the first move.")
	}
	if off := p.skew.Abs() - p.skewError; off > skewMax {
		way := "ahead of"
		if p.skew < 0 {
			way = "behind"
		}
		is(Warning, fmt.Sprintf("the clock is %v %s this proxy's", off.Round(100*time.Millisecond), way),
			"Let NTP or its like set the clocks of servers and proxies.")
	}
}

func versionText(n int) string {
	if n >= 100_000 {
		return fmt.Sprintf("%d.%d", majorOf(n), n%10_000)
	}
	return fmt.Sprintf("%d.%d", majorOf(n), n/100%100)
}

// judgeConnections compares how many connections a server allows with how many all proxies together may open.
func (x *examination) judgeConnections(shards []shardVisit) {
	if x.Connections == nil {
		return
	}
	proxies := 1
	if x.Peers != nil {
		for _, p := range x.Peers() {
			if p.Status == gossip.PeerAlive || p.Status == gossip.PeerSuspect {
				proxies++
			}
		}
	}
	databases := make(map[string]int) // by server
	for i := range shards {
		databases[shards[i].primary.node.Address()]++
	}
	for i := range shards {
		p := &shards[i].primary
		n := databases[p.node.Address()]
		need := proxies * x.Connections(n)
		if p.err != nil || n == 0 || need <= p.connections {
			continue
		}
		databases[p.node.Address()] = 0 // one finding per server is enough
		x.notes.add(checkPrimaries, Warning, p.node.Address(),
			fmt.Sprintf("takes %s, and %s may open %d", plural(p.connections, "connection"), plural(proxies, "proxy"), need),
			"Raise max_connections, or lower pool.size_max or pool.max_backends.")
	}
}

// unanswered returns why a node could not be asked.
func unanswered(err error) string {
	if catalog.RefusedLogin(err) {
		return fmt.Sprintf("refuses the proxy's user: %v", err)
	}
	return fmt.Sprintf("does not answer: %v", err)
}

// judgeReplicas checks that replicas are what the map says.
func (x *examination) judgeReplicas(shards []shardVisit) {
	well := 0
	for i := range shards {
		primary := &shards[i].primary
		for j := range shards[i].replicas {
			r := &shards[i].replicas[j]
			is := func(status Status, detail, hint string) {
				x.notes.add(checkReplicas, status, shards[i].Name+" "+r.node.String(), detail, hint)
			}
			switch {
			case r.err != nil:
				is(Warning, unanswered(r.err), "Look after the server, or take it out: shardctl node remove.")
			case !r.recovery:
				is(Error, "is no replica: it takes writes",
					"If it was promoted: shardctl node primary. Else make it a replica again, or take it out: shardctl node remove.")
			case primary.err == nil && primary.server != r.server:
				is(Error, "is a replica of another database than the shard's primary", "Take it out: shardctl node remove.")
			default:
				well++
			}
		}
	}
	x.notes.ok(checkReplicas, "%s", agree(well, "replica", "answers and is in recovery", "answer and are in recovery"))
}

// judgeSettings compares the settings that must be equal on all databases with those of the first shard that answers.
func (x *examination) judgeSettings(shards []shardVisit) {
	reference := first(shards)
	if reference == nil {
		return
	}
	n := 0
	for i := range shards {
		v := &shards[i]
		if !v.answers() {
			continue
		}
		n++
		differ := func(status Status, what, here, there, hint string) {
			if here != there {
				x.notes.add(checkSettings, status, v.Name,
					fmt.Sprintf("%s is %s here, %s on %s", what, cmp.Or(here, "empty"), cmp.Or(there, "empty"), reference.Name), hint)
			}
		}
		const anew = "It can only be chosen when a database is made: make the shard anew, and move its keys there."
		differ(Error, "the encoding", v.primary.encoding, reference.primary.encoding, "Texts hash differently in other encodings. "+anew)
		differ(Error, "the default collation", v.primary.collation, reference.primary.collation, "Texts are sorted and compared differently. "+anew)
		if v.primary.settings == reference.primary.settings {
			continue
		}
		here, there := v.primary.settingValues(), reference.primary.settingValues()
		for j, name := range comparedSettings {
			differ(Warning, name, here[j], there[j],
				"A client that does not set it gets one or the other. Set it alike: ALTER DATABASE … SET, ALTER ROLE … SET, or postgresql.conf.")
		}
	}
	x.notes.ok(checkSettings, "encoding, collation and %s are the same on %s", plural(len(comparedSettings), "setting"), plural(n, "shard"))
}
