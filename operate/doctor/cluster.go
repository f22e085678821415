package doctor

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"shardproxy/internal/timelimit"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
)

// moves has the moves under way, by number. known is false if the catalog could not be read.
type moves struct {
	known bool
	open  map[int64]bool
}

// lookAtCatalog compares the catalog with the map that this proxy uses.
func (x *examination) lookAtCatalog(ctx context.Context) {
	if x.Catalog == nil {
		x.moves.known = true
		x.notes.ok(checkCatalog, "there is none: the map is in the configuration file")
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(catalogTime))
	defer cancel()
	const away = "Data traffic goes on, but the topology cannot be changed. Look after the catalog's server, and the catalog.dsn of this proxy."
	s, err := x.Catalog.Load(ctx)
	switch {
	case errors.Is(err, topology.ErrDamaged):
		x.notes.add(checkCatalog, Error, "", err.Error(), "Undo what was changed by hand, or restore the catalog: proxies go on with the map that they have.")
	case err != nil:
		x.notes.add(checkCatalog, Error, "", "the catalog cannot be read: "+err.Error(), away)
	default:
		x.compareMaps(s)
	}
	if trouble := x.Catalog.Trouble(); trouble != "" && err == nil {
		x.notes.add(checkCatalog, Warning, "", trouble, "It has answered now: the proxy should notice within some seconds.")
	}
	x.readMoves(ctx)
	x.lookAtStalls(ctx)
}

// lookAtStalls adds a finding for each move that makes no progress.
func (x *examination) lookAtStalls(ctx context.Context) {
	if x.Catalog.Stalls == nil || len(x.moves.open) == 0 {
		return
	}
	stalls, err := x.Catalog.Stalls(ctx)
	if err != nil {
		x.notes.add(checkMoves, Warning, "", err.Error(), "Repeat this.")
	}
	for _, id := range slices.Sorted(maps.Keys(stalls)) {
		x.notes.add(checkMoves, Warning, fmt.Sprint("move ", id), "stalled: "+stalls[id],
			"A move goes on by itself once the cause has gone: shardctl moves --watch.")
	}
}

// readMoves adds the moves that are under way now to the earlier ones.
func (x *examination) readMoves(ctx context.Context) {
	if x.Catalog == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(catalogTime))
	defer cancel()
	list, err := x.Catalog.Moves(ctx)
	x.moves.known = err == nil
	if x.moves.open == nil {
		x.moves.open = make(map[int64]bool, len(list))
	}
	for _, m := range list {
		x.moves.open[m.ID] = true
	}
}

// compareMaps compares the catalog's map with that of this proxy.
func (x *examination) compareMaps(s *topology.Snapshot) {
	const hint = "A proxy hears of changes within a second: repeat this, then look at its log."
	switch ours := x.snap; {
	case s.Cluster != ours.Cluster:
		x.notes.add(checkCatalog, Error, "",
			fmt.Sprintf("the catalog holds the cluster %q, this proxy serves %q", s.Cluster, ours.Cluster), "Look at catalog.dsn of this proxy.")
	case s.Epoch > ours.Epoch:
		x.notes.add(checkCatalog, Warning, "", fmt.Sprintf("the catalog is at epoch %d, this proxy at %d", s.Epoch, ours.Epoch), hint)
	case s.Epoch < ours.Epoch:
		x.notes.add(checkCatalog, Error, "", fmt.Sprintf("the catalog is at epoch %d, behind this proxy, which is at %d", s.Epoch, ours.Epoch),
			"It was restored from a backup: proxies do not go back. Import the newest map with an epoch above theirs (docs/operate/backup.md).")
	case s.Checksum() != ours.Checksum():
		x.notes.add(checkCatalog, Error, "",
			fmt.Sprintf("the map of epoch %d is another one in the catalog than in this proxy", s.Epoch), "Restart this proxy, so that it takes the catalog's.")
	default:
		x.notes.ok(checkCatalog, "it answers, its content is sound, and this proxy is at its epoch %d", s.Epoch)
	}
}

// lookAtPeers compares the maps of the other proxies with that of this one.
func (x *examination) lookAtPeers() {
	if x.Peers == nil {
		x.notes.ok(checkPeers, "this proxy has no gossip")
		return
	}
	alive := 0
	for _, p := range x.Peers() {
		is := func(status Status, detail, hint string) { x.notes.add(checkPeers, status, p.Name, detail, hint) }
		switch {
		case p.Status == gossip.PeerLeft:
		case p.Status != gossip.PeerAlive:
			is(Warning, fmt.Sprintf("the peer at %s is %v", p.Addr, p.Status),
				"If it is gone for good, it is forgotten after a day. If it serves, look at the network between the proxies.")
		case p.Map.Epoch < x.snap.Epoch:
			is(Warning, fmt.Sprintf("is at epoch %d, this proxy at %d", p.Map.Epoch, x.snap.Epoch),
				"News takes less than a second: repeat this, then look at its log.")
		case p.Map.Epoch > x.snap.Epoch:
			is(Warning, fmt.Sprintf("is at epoch %d, ahead of this proxy, which is at %d", p.Map.Epoch, x.snap.Epoch),
				"News takes less than a second: repeat this, then look at the log of this proxy.")
		case p.Map.Checksum != x.snap.Checksum():
			is(Error, fmt.Sprintf("has another map of epoch %d than this proxy", p.Map.Epoch), "The catalog decides: look whether both can reach it.")
		default:
			alive++
		}
	}
	x.notes.ok(checkPeers, "%s at epoch %d, as this one", plural(alive, "other proxy"), x.snap.Epoch)
}
