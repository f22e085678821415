package topology

// FirstShard is the first shard, whose sequences serve all shards.
const FirstShard ShardID = 0

// NoShard stands for the lack of a shard.
const NoShard ShardID = -1
