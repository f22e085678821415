package form

import "shardproxy/topology"

// AddShard makes an empty database a shard.
type AddShard struct {
	Shard string
	Nodes []Node // the primary first
}

// Name implements Command.
func (c *AddShard) Name() string { return "ADD SHARD" }

// Arguments implements Command.
func (c *AddShard) Arguments(f Form) {
	f.Text(aShard, &c.Shard)
	for i := 0; i == 0 || f.More(i < len(c.Nodes)); i++ {
		if i == len(c.Nodes) {
			c.Nodes = append(c.Nodes, Node{})
		}
		f.Node(&c.Nodes[i])
	}
}

// RemoveShard removes a shard that owns nothing.
type RemoveShard struct{ Shard string }

// Name implements Command.
func (c *RemoveShard) Name() string { return "REMOVE SHARD" }

// Arguments implements Command.
func (c *RemoveShard) Arguments(f Form) { f.Text(aShard, &c.Shard) }

// Undrain makes a draining shard active again.
type Undrain struct{ Shard string }

// Name implements Command.
func (c *Undrain) Name() string { return "UNDRAIN SHARD" }

// Arguments implements Command.
func (c *Undrain) Arguments(f Form) { f.Text(aShard, &c.Shard) }

// Restore brings a shard that was restored from an older backup up to date with the map.
type Restore struct{ Shard string }

// Name implements Command.
func (c *Restore) Name() string { return "RESTORE SHARD" }

// Arguments implements Command.
func (c *Restore) Arguments(f Form) { f.Text(aShard, &c.Shard) }

// RestorePoint creates a restore point on all shards and the catalog.
type RestorePoint struct {
	Point        string
	WholeSeconds bool
}

// Name implements Command.
func (c *RestorePoint) Name() string { return "CREATE RESTORE POINT" }

// Arguments implements Command.
func (c *RestorePoint) Arguments(f Form) {
	f.Text("the name of the restore point", &c.Point)
	c.WholeSeconds = f.Word("WHOLE_SECONDS", c.WholeSeconds)
}

// OfNode has the arguments of commands for a node of a shard.
type OfNode struct {
	Shard string
	Node  Node
}

// Arguments implements Command.
func (c *OfNode) Arguments(f Form) {
	f.Text(aShard, &c.Shard)
	f.Node(&c.Node)
}

// AddNode adds a node to a shard.
type AddNode struct {
	OfNode
	Primary bool // the node becomes the primary, and the former primary becomes a replica
}

// Name implements Command.
func (c *AddNode) Name() string { return "ADD NODE" }

// Arguments implements Command.
func (c *AddNode) Arguments(f Form) {
	c.OfNode.Arguments(f)
	if c.Primary = f.Word("PRIMARY", c.Primary); !c.Primary {
		f.Word("REPLICA", false)
	}
}

// RemoveNode removes a replica from a shard.
type RemoveNode struct{ OfNode }

// Name implements Command.
func (c *RemoveNode) Name() string { return "REMOVE NODE" }

// MakePrimary sends writes to another node of a shard.
type MakePrimary struct{ OfNode }

// Name implements Command.
func (c *MakePrimary) Name() string { return "MAKE PRIMARY" }

// AddTable shards a table by a column.
type AddTable struct {
	Table  topology.TableName
	Column string
}

// Name implements Command.
func (c *AddTable) Name() string { return "ADD TABLE" }

// Arguments implements Command.
func (c *AddTable) Arguments(f Form) { f.Column(&c.Table, &c.Column) }

// AddReference makes a table a full copy on every shard.
type AddReference struct{ Table topology.TableName }

// Name implements Command.
func (c *AddReference) Name() string { return "ADD REFERENCE" }

// Arguments implements Command.
func (c *AddReference) Arguments(f Form) { f.Table(&c.Table) }

// AddSingle keeps all rows of a table on the first shard. The table topology.EveryTable stands for the new tables of its schema.
type AddSingle struct{ Table topology.TableName }

// Name implements Command.
func (c *AddSingle) Name() string { return "ADD SINGLE" }

// Arguments implements Command.
func (c *AddSingle) Arguments(f Form) { f.Table(&c.Table) }

// RemoveTable removes the rule of a table.
type RemoveTable struct{ Table topology.TableName }

// Name implements Command.
func (c *RemoveTable) Name() string { return "REMOVE TABLE" }

// Arguments implements Command.
func (c *RemoveTable) Arguments(f Form) { f.Table(&c.Table) }
