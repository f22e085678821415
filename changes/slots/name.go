package slots

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"strings"
)

// NameMax is the longest name that PostgreSQL takes for a replication slot.
const NameMax = 63

// plainShard matches the names of shards that can stand in the name of a replication slot as they are. A slot for the first copy of a
// subscription has up to 50 characters, which leaves 12.
var plainShard = regexp.MustCompile(`^[a-z0-9_]{1,12}$`)

// Name returns the name of a consumer's replication slot on a shard. Shards may be databases of one server, which takes each name only once.
func Name(consumer, shard string) string {
	if plainShard.MatchString(shard) {
		return consumer + "_" + shard
	}
	return fmt.Sprintf("%s_%08x", consumer, crc32.ChecksumIEEE([]byte(shard)))
}

// Consumer is the inverse of Name. It returns false for a replication slot with another name.
func Consumer(slot, shard string) (string, bool) {
	consumer, ok := strings.CutSuffix(slot, Name("", shard))
	if !ok || consumer == "" {
		return "", false
	}
	return consumer, true
}
