package gossip

import "shardproxy/internal/sleep"

// When a proxy has changed tables, it sends news to all peers. The news only have a stamp. If a proxy gets a later stamp than it knows, it reads
// the schema again. The latest stamp is also in the record of each proxy. So if the news do not reach a peer, because it was cut off, it learns of
// the change with the next message that it gets.

// SchemaChanged tells all peers that this proxy has changed tables.
func (g *Group) SchemaChanged() {
	g.peers.changedSchema()
	rec := g.peers.news()
	g.seen.add(rec)
	g.spread(newsMessage(g.tag, rec, newsSchema, nil))
}

// changedSchema notes a change of tables by this proxy.
func (t *peerTable) changedSchema() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self.schema = nextStamp(t.self.schema)
}

// noteSchemaNews is called with the stamp of such news. It wakes the handler even if this proxy knows a later stamp, because the sender's clock may be
// slow, and the sender may just have started.
func (t *peerTable) noteSchemaNews(stamp uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if stamp <= t.self.schema {
		sleep.Wake(t.schema)
	}
}

// heardSchema handles the stamp in the record of a peer. If it is later than ours, our next record has it, too. The caller must hold mu.
func (t *peerTable) heardSchema(stamp uint64) {
	if stamp <= t.self.schema {
		return
	}
	t.self.schema, t.self.stamp = stamp, nextStamp(t.self.stamp)
	sleep.Wake(t.schema)
}
