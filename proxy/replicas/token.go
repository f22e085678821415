package replicas

import (
	"net/url"
	"strconv"
	"time"

	"shardproxy/proxy/cluster"
)

// anyOne stands for all shards in a token.
const anyOne = "*"

// Token gives the value of SHOW shardproxy.token.
func (s *Reads) Token() string {
	token := strconv.FormatUint(uint64(s.client.Routes.Snap.Epoch), 10)
	shards := s.client.Routes.Snap.Shards
	if !s.client.Routes.Replicated || len(shards) > cluster.LooksMax {
		return token + "/" + anyOne
	}
	older := s.cluster.MomentOf(time.Now().Add(-s.cluster.Live().Reads.LagMax)) // every replica that may answer reads has what is older than this
	for i, last := range s.seen.list {
		if max(last.at, last.primary) > max(older, 0) {
			token += "/" + url.PathEscape(shards[i].Name)
		}
	}
	return token
}

// RequireShards has later reads see all that is committed by now on the shards that the words of a token name.
func (s *Reads) RequireShards(words []string) {
	shards := len(s.client.Routes.Snap.Shards)
	for _, word := range words {
		name, _ := url.PathUnescape(word)
		if id, ok := s.client.Routes.Snap.ShardByName(name); ok {
			s.seen.requireLatest(id, shards)
		} else {
			s.NoteAllSeen(shards)
		}
	}
}
