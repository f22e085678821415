package devcluster

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
)

// The role and the database of the applications, and those of the catalog.
const (
	User            = "app"
	Password        = "app"
	Database        = "app"
	catalogUser     = "shardproxy"
	catalogPassword = "shardproxy"
	catalogDatabase = "catalog"
)

const (
	defaultShards     = 4
	defaultServersMax = 4 // servers, unless the options say otherwise; more shards share them
	defaultReplicas   = 1
	shardsMax         = 1024 // a database takes 8 MB
	serversMax        = 64
	sparesMax         = 16
	replicasMax       = 4 // a replica takes as much memory and disk as its primary
)

// Options are the options of Start. If Shards, Servers or Replicas are not given, they are those of the cluster in
// Dir, or else the defaults.
type Options struct {
	Dir      string // "" with Ephemeral: a temporary folder
	Shards   int    // 0: as found, else 4
	Servers  int    // 0: as found, else one per shard, at most 4
	Replicas int    // per server; below 0: as found, else 1
	Spares   int    // primaries that are no shard, each with an empty database; 0: as found, else none
	// Ephemeral clusters are removed by Stop, do not sync to disk, and end with this process, even if it is killed.
	Ephemeral bool
	Log       *slog.Logger // nil: no log
}

func (o Options) validate() error {
	switch {
	case o.Dir == "" && !o.Ephemeral:
		return errors.New("devcluster: no folder given")
	case o.Shards < 0 || o.Shards > shardsMax:
		return fmt.Errorf("%d shards: 1 to %d are possible", o.Shards, shardsMax)
	case o.Servers < 0 || o.Servers > serversMax:
		return fmt.Errorf("%d servers: 1 to %d are possible", o.Servers, serversMax)
	case o.Spares < 0 || o.Spares > sparesMax:
		return fmt.Errorf("%d spare primaries: at most %d are possible", o.Spares, sparesMax)
	case o.Replicas > replicasMax:
		return fmt.Errorf("%d replicas: at most %d are possible", o.Replicas, replicasMax)
	}
	return nil
}

// shape has the numbers with which a cluster was made. They do not change afterwards.
type shape struct {
	Shards    int  `json:"shards"`
	Servers   int  `json:"servers"`
	Replicas  int  `json:"replicas"`
	Spares    int  `json:"spares,omitempty"`
	Ephemeral bool `json:"ephemeral"`
}

// newShape fills in the defaults.
func newShape(o Options) (shape, error) {
	s := shape{Shards: o.Shards, Servers: o.Servers, Replicas: o.Replicas, Spares: o.Spares, Ephemeral: o.Ephemeral}
	s.Shards = cmp.Or(s.Shards, max(defaultShards, s.Servers))
	s.Servers = cmp.Or(s.Servers, min(s.Shards, defaultServersMax))
	if s.Replicas < 0 {
		s.Replicas = defaultReplicas
	}
	if s.Servers > s.Shards {
		return shape{}, fmt.Errorf("%d servers for %d shards: a server would be empty", s.Servers, s.Shards)
	}
	return s, nil
}

// admits returns an error if o asks for another shape than s.
func (s shape) admits(o Options) error {
	for _, c := range []struct {
		what       string
		has, asked int
		asks       bool
	}{
		{"shards", s.Shards, o.Shards, o.Shards > 0},
		{"servers", s.Servers, o.Servers, o.Servers > 0},
		{"replicas per server", s.Replicas, o.Replicas, o.Replicas >= 0},
		{"spare primaries", s.Spares, o.Spares, o.Spares > 0},
	} {
		if c.asks && c.asked != c.has {
			return fmt.Errorf("%s holds a cluster with %d %s, not %d: use another folder, or remove that one", o.Dir, c.has, c.what, c.asked)
		}
	}
	if o.Ephemeral && !s.Ephemeral {
		return fmt.Errorf("%s holds a cluster that is to be kept: an ephemeral one needs another folder", o.Dir)
	}
	return nil
}

// serverOf returns the server of a shard, from 0. Consecutive shards share a server.
func (s shape) serverOf(shard int) int { return shard * s.Servers / s.Shards }

// database returns the name of a shard's database. It is the application's own name if no two shards share a server.
func (s shape) database(shard int) string {
	if s.Servers == s.Shards {
		return Database
	}
	return fmt.Sprintf("%s_%03d", Database, shard)
}

func shardName(shard int) string { return fmt.Sprintf("s%d", shard+1) }
