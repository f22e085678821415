package inspect

// NewestMajor is the newest major version of PostgreSQL that shardproxy is tested with. The log and shardctl doctor warn of a server that is newer.
const NewestMajor = 19
