package form

// Scope is a shard, or all of them.
type Scope struct {
	One   bool // only Shard
	Shard string
}

// Arguments implements Command.
func (c *Scope) Arguments(f Form) {
	if c.One = f.Word("SHARD", c.One); c.One {
		f.Text(aShard, &c.Shard)
		return
	}
	f.Database()
}

// Pause holds back new work.
type Pause struct{ Scope }

// Name implements Command.
func (c *Pause) Name() string { return "PAUSE" }

// Resume ends a pause.
type Resume struct{ Scope }

// Name implements Command.
func (c *Resume) Name() string { return "RESUME" }

// Reconnect replaces the connections to the nodes.
type Reconnect struct{ Scope }

// Name implements Command.
func (c *Reconnect) Name() string { return "RECONNECT" }

// KillClient cuts off one client.
type KillClient struct{ ID uint32 }

// Name implements Command.
func (c *KillClient) Name() string { return "KILL_CLIENT" }

// Arguments implements Command.
func (c *KillClient) Arguments(f Form) { f.Client(&c.ID) }

// Set changes a key of the configuration until it is read again.
type Set struct{ Key, Value string }

// Name implements Command.
func (c *Set) Name() string { return "SET" }

// Arguments implements Command.
func (c *Set) Arguments(f Form) { f.Setting(&c.Key, &c.Value) }

// Shutdown ends the process of the proxy, at once or after one of two waits.
type Shutdown struct {
	WaitForServers bool // for running transactions to end
	WaitForClients bool // for all clients to leave by themselves
}

// Name implements Command.
func (c *Shutdown) Name() string { return "SHUTDOWN" }

// Arguments implements Command.
func (c *Shutdown) Arguments(f Form) {
	if c.WaitForServers = f.Word("WAIT_FOR_SERVERS", c.WaitForServers); !c.WaitForServers {
		c.WaitForClients = f.Word("WAIT_FOR_CLIENTS", c.WaitForClients)
	}
}

// AddKey lets all live proxies decrypt gossip with a further key.
type AddKey struct{ Key string } // in base64

// Name implements Command.
func (c *AddKey) Name() string { return "GOSSIP KEY ADD" }

// Arguments implements Command.
func (c *AddKey) Arguments(f Form) { f.Text("the key", &c.Key) }

const aFingerprint = "the fingerprint of the key"

// UseKey lets all live proxies encrypt with a gossip key.
type UseKey struct{ Fingerprint string }

// Name implements Command.
func (c *UseKey) Name() string { return "GOSSIP KEY USE" }

// Arguments implements Command.
func (c *UseKey) Arguments(f Form) { f.Text(aFingerprint, &c.Fingerprint) }

// RemoveKey lets all live proxies refuse a gossip key.
type RemoveKey struct{ Fingerprint string }

// Name implements Command.
func (c *RemoveKey) Name() string { return "GOSSIP KEY REMOVE" }

// Arguments implements Command.
func (c *RemoveKey) Arguments(f Form) { f.Text(aFingerprint, &c.Fingerprint) }

// DropStream drops the replication slots of a consumer of changes.
type DropStream struct{ Consumer string }

// Name implements Command.
func (c *DropStream) Name() string { return "DROP STREAM" }

// Arguments implements Command.
func (c *DropStream) Arguments(f Form) { f.Text("a consumer", &c.Consumer) }
