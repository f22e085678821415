package gossip

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"shardproxy/topology"

	"github.com/hashicorp/memberlist"
)

// delegate has the methods that memberlist calls. It holds its lock while it calls those about members, so they must not call memberlist.
type delegate struct{ g *Group }

// NodeMeta returns the version of the protocol, the name of the cluster, the record of this proxy, and the version and the feature level of the program.
// Readers ignore bytes behind the fields that they know. The metadata is only sent when the proxy joins,
// not for each epoch: memberlist would send each change of each peer to all peers, N² messages for a change of the map. askLoop
// keeps the records up to date.
func (d *delegate) NodeMeta(_ int) []byte {
	rec := d.g.peers.record()
	meta := rec.append(appendText([]byte{protocolVersion}, d.g.cfg.Cluster))
	return binary.BigEndian.AppendUint32(appendText(meta, d.g.cfg.Version), uint32(topology.KnownLevel)) // at most 3 texts of 64 bytes, and 41 more bytes
}

// member checks the metadata of a node that wants to take part. It returns the node's record, and what it tells of its program.
func (d *delegate) member(n *memberlist.Node) (record, program, error) {
	r := messageReader{b: n.Meta}
	version := r.byte()
	if !r.bad && version != protocolVersion {
		return record{}, program{}, fmt.Errorf("gossip: peer %q at %s speaks version %d, this one %d", n.Name, n.Address(), version, protocolVersion)
	}
	cluster, rec := r.text(), r.record()
	switch {
	case r.bad || rec.name != n.Name:
		return record{}, program{}, fmt.Errorf("gossip: %q at %s is not a shardproxy", n.Name, n.Address())
	case cluster != d.g.cfg.Cluster:
		return record{}, program{}, fmt.Errorf("gossip: peer %q at %s is of cluster %q, this one of %q", n.Name, n.Address(), cluster, d.g.cfg.Cluster)
	}
	return rec, program{version: r.text(), level: topology.Level(r.uint32())}, nil
}

func (d *delegate) refuse(n *memberlist.Node) error {
	_, _, err := d.member(n)
	if err != nil {
		d.g.limited.warn("gossip: peer refused", "error", err)
	}
	return err
}

// NotifyAlive refuses a node if it may not take part. Another peer may have announced it.
func (d *delegate) NotifyAlive(n *memberlist.Node) error { return d.refuse(n) }

// NotifyMerge refuses a join with another cluster. Both sides call it.
func (d *delegate) NotifyMerge(nodes []*memberlist.Node) error {
	for _, n := range nodes {
		if err := d.refuse(n); err != nil {
			return err
		}
	}
	return nil
}

func (d *delegate) NotifyJoin(n *memberlist.Node) {
	if n.Name != d.g.cfg.Node {
		d.g.log.Info("gossip: peer is here", "name", n.Name, "address", n.Address())
	}
	d.NotifyUpdate(n)
}

func (d *delegate) NotifyUpdate(n *memberlist.Node) {
	if rec, runs, err := d.member(n); err == nil { // for other nodes, NotifyAlive has returned an error
		d.g.peers.joined(n, rec, runs)
		d.g.lookAhead()
	}
}

func (d *delegate) NotifyLeave(n *memberlist.Node) {
	if n.Name == d.g.cfg.Node {
		return
	}
	// The peer's goodbye may come later than this call. Then its status changes from dead to left.
	d.g.log.Info("gossip: peer is gone", "name", n.Name, "address", n.Address(), "status", d.g.peers.left(n.Name))
}

// NotifyConflict is called if a living peer and another address have the same name. Either a proxy has come back at another address
// before its earlier process counts as dead, or two proxies have the same name in their configuration.
func (d *delegate) NotifyConflict(here, other *memberlist.Node) {
	if here.Name == d.g.cfg.Node {
		d.g.conflict.Store(time.Now().UnixNano())
	}
	d.g.limited.warn("gossip: two addresses under one name: a proxy came back at another address, or two are configured alike",
		"name", here.Name, "address", here.Address(), "other", other.Address())
}

// NotifyMsg handles a message of this package.
func (d *delegate) NotifyMsg(b []byte) {
	if err := d.g.receive(b); err != nil {
		d.g.limited.warn("gossip: message dropped", "error", err)
	}
}

// GetBroadcasts returns messages to fill a packet. News come first.
func (d *delegate) GetBroadcasts(overhead, limit int) [][]byte {
	list := d.g.news.GetBroadcasts(overhead, limit)
	for _, b := range list {
		limit -= overhead + len(b)
	}
	return append(list, d.g.items.GetBroadcasts(overhead, limit)...)
}

// LocalState returns this proxy's part of a full exchange: the records of all members, its own one first, and a digest of the
// health items. The map is not in it.
func (d *delegate) LocalState(_ bool) []byte {
	records := d.g.peers.records()
	dst := make([]byte, 0, 8+80*len(records)+8*healthBuckets)
	dst = binary.BigEndian.AppendUint32(append(dst, protocolVersion), d.g.tag)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(records)))
	for _, rec := range records {
		dst = rec.append(dst)
	}
	for _, sum := range d.g.health.digest() {
		dst = binary.BigEndian.AppendUint64(dst, sum)
	}
	return dst
}

// MergeRemoteState handles the peer's part of a full exchange.
func (d *delegate) MergeRemoteState(b []byte, _ bool) {
	if err := d.merge(b); err != nil {
		d.g.limited.warn("gossip: exchange dropped", "error", err)
	}
}

func (d *delegate) merge(b []byte) error {
	g := d.g
	r := messageReader{b: b}
	if r.byte() != protocolVersion || r.uint32() != g.tag {
		return errFormat
	}
	from := ""
	for i := range r.uint32() {
		rec := r.record()
		if r.bad {
			return errFormat
		}
		if i == 0 {
			from = rec.name
		}
		g.peers.apply(rec, i == 0)
	}
	var theirs [healthBuckets]uint64
	for i := range theirs {
		theirs[i] = r.uint64()
	}
	if r.bad || len(r.b) != 0 {
		return errFormat
	}
	g.lookAhead()
	if buckets := g.health.differ(theirs); buckets != 0 && from != g.cfg.Node {
		select {
		case g.differ <- healthDiff{from, buckets}:
		default: // the next exchange finds the difference again
		}
	}
	return nil
}

var errOtherCluster = errors.New("gossip: message of another cluster")

// receive reads and handles one message. b is only valid during the call.
func (g *Group) receive(b []byte) error {
	r := messageReader{b: b}
	kind, tag := r.byte(), r.uint32()
	if r.bad {
		return errFormat
	}
	if tag != g.tag {
		return errOtherCluster
	}
	if kind == kindItem {
		return g.receiveItems(&r, true)
	}
	rec := r.record()
	switch kind {
	case kindNews:
		sort := r.byte()
		if r.bad || len(r.b) > PayloadMax {
			return errFormat
		}
		g.hear(rec, sort, b, r.b)
	case kindAsk:
		q := question{nonce: r.uint64(), wanted: topology.Epoch(r.uint64()), heard: r.uint64()}
		if r.bad {
			return errFormat
		}
		if own, to, ok := g.peers.asked(rec, q); ok {
			g.send(to, answerMessage(g.tag, own, q.nonce))
			if own.state.behind(rec.state) {
				g.lookAhead()
			}
		}
	case kindAnswer:
		nonce := r.uint64()
		if r.bad {
			return errFormat
		}
		g.peers.answered(rec, nonce)
		if g.peers.record().state.behind(rec.state) {
			g.lookAhead()
		}
	default:
		return errFormat
	}
	return nil
}

// hear forwards news to other peers and passes them to the handler, unless it has done so already.
func (g *Group) hear(rec record, kind byte, msg, payload []byte) {
	if rec.name == g.cfg.Node || !g.seen.add(rec) {
		return
	}
	g.spread(slices.Clone(msg))
	if kind == newsSchema {
		g.peers.noteSchemaNews(rec.schema)
	}
	g.peers.apply(rec, false)
	if rec.leaving || kind == newsSchema {
		return
	}
	if kind == 0 && len(payload) == 0 {
		g.urgent.Store(true)
		g.lookAhead()
		return
	}
	select {
	case g.deliver <- delivery{rec.name, rec.state, kind, slices.Clone(payload)}:
	default:
		g.lookAhead()
	}
}
