package proxy

import (
	"net/url"
	"strconv"
	"time"
)

// A token lets another session, on any proxy, see what this session has written. It has the epoch and the shards. It needs no times or log
// positions: the other session gets the token after the writes, so it reads as if it had just written on these shards itself.
//
//	17/s1/s3    epoch 17, written on s1 and s3
//	17/*        written on any shard
const tokenSetting = "shardproxy.token"

const anyOne = "*"

// token gives the value of SHOW shardproxy.token.
func (s *replicas) token() string {
	token := strconv.FormatUint(uint64(s.routes.snap.Epoch), 10)
	shards := s.routes.snap.Shards
	if !s.routes.replicated || len(shards) > looksMax {
		return token + "/" + anyOne
	}
	older := s.cluster.momentOf(time.Now().Add(-s.cluster.Live().Reads.LagMax)) // every replica that may answer reads has what is older than this
	for i, last := range s.reads.seen.list {
		if max(last.at, last.primary) > max(older, 0) {
			token += "/" + url.PathEscape(shards[i].Name)
		}
	}
	return token
}
