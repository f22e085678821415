package admin

import (
	"context"
	"errors"
	"time"

	"shardproxy/admin/form"
	"shardproxy/internal/timelimit"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/wire"
)

// Operator changes the topology permanently. Apply returns the snapshot that the proxy uses from then on: the one of
// the change, or a later one.
type Operator interface {
	Apply(ctx context.Context, c topology.Change, who catalog.Actor) (*topology.Snapshot, error)
}

// changeTimeout ends a change whose catalog does not answer.
const changeTimeout = 30 * time.Second

// changes returns the verbs that change the topology. Names of tables are read as in SQL, names of shards and nodes
// as typed.
func changes() []verb {
	return []verb{
		{
			name: new(form.AddShard).Name(), args: "name host:port[/database] …",
			role: RoleAdmin, fields: fields("epoch# change"), alone: true, read: readAddShard,
			help: "make an empty database a shard, with the schema and the reference tables of the others; its primary is the first node",
		},
		{
			name: new(form.RemoveShard).Name(), args: "name", role: RoleAdmin, fields: fields("epoch# change"), alone: true, read: readRemoveShard,
			help: "remove a shard that owns nothing any more",
		},
		change("name", "take DRAIN SHARD back", func(c *form.Undrain) topology.Change {
			return topology.SetShardState{Name: c.Shard, State: topology.ShardActive}
		}),
		change("shard host:port[/database] [PRIMARY | REPLICA]", "add a node to a shard; with PRIMARY, the primary before it becomes a replica", addNode),
		change("shard host:port[/database]", "remove a replica from a shard", func(c *form.RemoveNode) topology.Change {
			return topology.RemoveNode{Shard: c.Shard, Node: as(topology.Replica, c.Node)}
		}),
		change("shard host:port[/database]", "send writes to another node of the shard, which must have been promoted",
			func(c *form.MakePrimary) topology.Change {
				return topology.SetPrimary{Shard: c.Shard, Node: as(topology.Primary, c.Node)}
			}),
		change("[schema.]table.column", "shard a table by a column; stored rows do not move", func(c *form.AddTable) topology.Change {
			return topology.SetTable{Table: c.Table, Column: c.Column}
		}),
		change("[schema.]table", "make a table a full copy on every shard; stored rows are not copied", func(c *form.AddReference) topology.Change {
			return topology.SetTable{Table: c.Table, Reference: true}
		}),
		change("[schema.]table", `keep all rows of a table on the first shard, or with schema."*" those of a schema's new tables`,
			func(c *form.AddSingle) topology.Change {
				return topology.SetTable{Table: c.Table, Column: topology.SingleKey}
			}),
		change("[schema.]table", "remove the rule of a table, so that the general rules decide; stored rows do not move",
			func(c *form.RemoveTable) topology.Change {
				return topology.SetTable{Table: c.Table}
			}),
	}
}

// change returns the verb for a command that makes one change.
func change[C any, P valueOf[C]](args, help string, of func(P) topology.Change) verb {
	return verb{
		name: P(new(C)).Name(), args: args, help: help, role: RoleAdmin, fields: fields("epoch# change"), alone: true,
		read: func(a *arguments) (reply, *wire.Error) {
			c := take[C, P](a)
			made := of(c)
			return func(ctx context.Context, s *session) ([][]any, *wire.Error) { return s.change(ctx, made) }, a.done()
		},
	}
}

// as returns a node in a role.
func as(role topology.Role, n form.Node) topology.Node {
	n.At.Role = role
	return n.At
}

// addNode returns the change of ADD NODE. A new primary is added as a replica and becomes the primary in the same epoch.
func addNode(c *form.AddNode) topology.Change {
	add := topology.AddNode{Shard: c.Shard, Node: as(topology.Replica, c.Node)}
	if c.Primary {
		return topology.Batch{add, topology.SetPrimary(add)}
	}
	return add
}

// change makes a change, logs it, and returns its epoch as the answer.
func (s *session) change(ctx context.Context, c topology.Change) ([][]any, *wire.Error) {
	operator := s.console.cfg.Operator
	if operator == nil {
		return nil, errFixedTopology()
	}
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(changeTimeout))
	defer cancel()
	before := s.console.src.Snapshot()
	if set, ok := c.(topology.SetShardState); ok {
		if id, there := before.ShardByName(set.Name); there && before.Shards[id].State == topology.ShardJoining {
			return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "shard %s is being added", set.Name).
				WithHint("Wait for it. If whoever adds it has gone, repeat shardctl shard add, or shardctl shard remove it.")
		}
	}
	if refused := s.staysPut(ctx, before, c); refused != nil {
		return nil, refused
	}
	snap, err := operator.Apply(ctx, c, s.actor())
	if err != nil {
		return nil, changeError(before, c, err)
	}
	s.log("topology changed", "change", c.String(), snap.Epoch, nil)
	if table, ok := c.(topology.SetTable); ok {
		if t := before.Schema.Tables[table.Table]; t != nil && misplaces(&snap.Rules, t) {
			s.write(warning(codeWarning, "the rows that "+t.String()+" has already stay where they are, and are looked for elsewhere now").
				WithHint("If there are any, take them out and put them in again through the proxy.").AppendNotice(nil))
			s.refence(ctx, t)
			s.reindex(ctx, before.Schema, t)
		}
	}
	return [][]any{{int64(snap.Epoch), c.String()}}, nil
}

// staysPut refuses a rule for a table whose rows would then be looked for elsewhere than they are, or that says itself where they are.
func (s *session) staysPut(ctx context.Context, before *topology.Snapshot, c topology.Change) *wire.Error {
	set, ok := c.(topology.SetTable)
	t := before.Schema.Tables[set.Table]
	if !ok || t == nil || s.console.cfg.HasRows == nil {
		return nil
	}
	next, err := before.Apply(c)
	switch says := t.PlacementComment != "" || t.Settled; {
	case err != nil || !misplaces(&next.Rules, t), says && set.Column == "" && !set.Reference:
		return nil
	case !says:
		filled, err := s.console.cfg.HasRows(ctx, t)
		if err != nil {
			return wire.Errorf(wire.CodeCannotConnectNow, "the change was not made: nobody knows whether table %v has rows: %v", t, err).WithHint("Try again.")
		}
		if !filled {
			return nil
		}
	}
	return wire.Errorf(wire.CodeObjectNotInPrerequisite, "table %v has its rows elsewhere", t).
		WithHint("%s", "To bring them to their new place, use shardctl table place, or this in the database of the clients: "+
			topology.Placement{Key: set.Column}.AlterTable(t.SQL()))
}

// refence installs the fences again after the rule of a table has changed: fences with the old rule would refuse the
// table's rows.
func (s *session) refence(ctx context.Context, t *topology.Table) {
	if !t.Fenced || s.console.cfg.Fences == nil {
		return
	}
	for _, r := range s.console.cfg.Fences.Install(ctx) {
		if r.Err != nil {
			s.write(warning(codeWarning, "the fence of shard "+r.Shard+" still goes by the rule of before: "+r.Err.Error()).
				WithHint("Run FENCE INSTALL before the table is written.").AppendNotice(nil))
		}
	}
}

// reindex makes the global indexes of a table anew after its rule has changed: entries have the shard key, and a reference table must have none.
func (s *session) reindex(ctx context.Context, before *topology.Schema, t *topology.Table) {
	if !t.Fenced || s.console.cfg.Uniques == nil {
		return
	}
	if err := s.console.cfg.Uniques.Remake(ctx, before, t); err != nil {
		s.write(warning(codeWarning, "the global indexes of "+t.String()+" do not follow its new rule yet: "+err.Error()).
			WithHint("Run UNIQUE BUILD before the table is written.").AppendNotice(nil))
	}
}

func errFixedTopology() *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "the topology comes from the configuration file of the proxy and cannot be changed here").
		WithHint("Change the file and restart the proxy, or let a catalog hold the topology: shardctl init makes one.")
}

// actor returns the user of the session and the address of the client.
func (s *session) actor() catalog.Actor {
	return catalog.Actor{User: s.user, From: s.client.Conn().RemoteAddr().String()}
}

// log writes a line with the user, the client's address, the action and the epoch to the proxy's log. Every verb that
// changes something calls it.
func (s *session) log(message, key, what string, epoch topology.Epoch, failed *wire.Error) {
	who := s.actor()
	args := []any{"user", who.User, "from", who.From, key, what, "epoch", epoch}
	if failed != nil {
		s.console.cfg.Log.Warn(message, append(args, "error", failed.Message)...)
		return
	}
	s.console.cfg.Log.Info(message, args...)
}

const codeWarning = "01000" // a warning without a class of its own

// misplaces reports whether the rules would place the rows of a table elsewhere than they are now.
func misplaces(rules *topology.KeyRules, t *topology.Table) bool {
	if !t.Placed() {
		return false
	}
	kind, key, _, err := rules.Place(t.TableName, t.Columns)
	return err != nil || kind != t.Kind || key != t.Key
}

// changeError returns the error for a client whose change was not made. before is the map that the change was meant
// for.
func changeError(before *topology.Snapshot, c topology.Change, err error) *wire.Error {
	var conflict catalog.ErrConflict
	_, impossible := before.Apply(c)
	switch {
	case errors.As(err, &conflict):
		return wire.Errorf(wire.CodeSerializationFailure, "%v", err)
	case errors.Is(err, catalog.ErrOutcomeUnknown):
		return wire.Errorf(wire.CodeTransactionUnknown, "%v", err).
			WithHint("SHOW EPOCH and SHOW SHARDS tell once the catalog is there again.")
	case impossible != nil:
		return wire.Errorf(wire.CodeObjectNotInPrerequisite, "%v", err)
	}
	return wire.Errorf(wire.CodeCannotConnectNow, "the change was not made: %v", err).
		WithHint("Changes need the catalog; data traffic goes on without it.")
}
