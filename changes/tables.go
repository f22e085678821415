package changes

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"
	"strconv"

	"shardproxy/changes/slots"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire/pgoutput"
	"shardproxy/wire/wal"
)

// relation is a table as one Relation message of a shard has described it.
type relation struct {
	name     topology.TableName
	oid      uint32   // as the consumer gets it
	messages [][]byte // for the consumer: the Type messages, and then the Relation message
	key      []int    // the columns that identify a row
	own      bool     // the table belongs to shardproxy

	usedBy  uint64 // decoder.serial of the last transaction with a row of the table
	index   uint32 // its place in the relations of that transaction
	checked bool   // the schema was read since the shard described the table

	described bool // the consumer has got messages; this field belongs to the run
}

// tables knows the tables in the stream of one shard.
type tables struct {
	cluster *cluster.Cluster
	link    *link
	renamed bool // tables and types get the OIDs that the first shard has for them

	relations map[uint32]*relation
	types     map[uint32][]byte // the Type message for the consumer, by the shard's OID

	stale    bool // schema and formers must be read again
	schema   *topology.Schema
	compared *topology.Schema // the latest schema whose rules checkRules has compared
	formers  map[topology.TableName][]slots.Former
}

func newTables(c *cluster.Cluster, l *link, merged bool) *tables {
	return &tables{
		cluster: c, link: l, renamed: merged && !l.first, stale: true,
		relations: make(map[uint32]*relation), types: make(map[uint32][]byte),
	}
}

// counted returns a table, or nil if its change at a position does not count.
func (t *tables) counted(ctx context.Context, oid uint32, at wal.LSN) (*relation, error) {
	r := t.relations[oid]
	switch {
	case r == nil:
		return nil, errOrder
	case r.own:
		return nil, nil
	case t.link.first:
		return r, nil
	}
	firstOnly, known := false, false
	if !t.stale {
		firstOnly, known = t.firstOnly(r.name, at)
	}
	if t.stale || !known && !r.checked { // another proxy may just have made the table
		if err := t.reload(ctx); err != nil {
			return nil, err
		}
		r.checked = true
		firstOnly, _ = t.firstOnly(r.name, at)
	}
	if firstOnly {
		return nil, nil
	}
	return r, nil
}

// firstOnly reports whether the first shard had all rows of a table when the WAL was at a position.
func (t *tables) firstOnly(name topology.TableName, at wal.LSN) (firstOnly, known bool) {
	for _, former := range t.formers[name] {
		if at < former.Until {
			return former.FirstOnly, true
		}
	}
	table := t.schema.Tables[name]
	return table != nil && table.FirstOnly(), table != nil
}

// reload reads the schema first. So formers has each change of a table that the schema has.
func (t *tables) reload(ctx context.Context) (err error) {
	if err := reloadSchema(ctx, t.cluster); err != nil {
		return err
	}
	t.schema, t.stale = t.cluster.Snapshot().Schema, false
	t.formers, err = slots.Formers(ctx, askFirst(t.cluster), t.link.shard.Name)
	return err
}

// checkRules notices that an operator has given an empty table another rule, which leaves no marker in the WAL.
func (t *tables) checkRules() {
	if now := t.cluster.Snapshot().Schema; t.schema != nil && now != t.compared {
		t.compared, t.stale = now, t.stale || !now.Rules.Same(t.schema.Rules)
	}
}

// describe takes a Relation message.
func (t *tables) describe(ctx context.Context, m pgoutput.Relation) (err error) {
	r := &relation{name: topology.TableName{Schema: m.Schema, Name: m.Name}, oid: m.Relation, own: topology.IsOwnSchema(m.Schema)}
	if t.relations[m.Relation] = r; r.own {
		return nil
	}
	if t.renamed {
		gone := crc32.ChecksumIEEE([]byte(r.name.SQL())) | 1<<31 // for a table that has been dropped or renamed
		if r.oid, err = t.firstOID(ctx, "pg_class", "rel", r.name, gone); err != nil {
			return err
		}
	}
	var primary []string // with REPLICA IDENTITY FULL, each column counts as part of the identity
	if table := t.cluster.Snapshot().Schema.Tables[r.name]; table != nil && m.Identity == 'f' {
		primary = table.Primary
	}
	for i := range m.Columns {
		c := &m.Columns[i]
		if c.Identity && (len(primary) == 0 || slices.Contains(primary, c.Name)) {
			r.key = append(r.key, i)
		}
		if message := t.types[c.TypeOID]; message != nil {
			c.TypeOID, r.messages = binary.BigEndian.Uint32(message[1:]), append(r.messages, message)
		}
	}
	m.Relation = r.oid
	r.messages = append(r.messages, m.Append(nil))
	return nil
}

// describeType takes a Type message. For a domain it has the name of the type below.
func (t *tables) describeType(ctx context.Context, data []byte) error {
	if len(data) < 5 {
		return errOrder
	}
	oid := binary.BigEndian.Uint32(data[1:])
	message := slices.Clone(data)
	if t.types[oid] = message; !t.renamed {
		return nil
	}
	rows, err := ask(t.cluster, &t.link.shard)(ctx, fmt.Sprintf(
		"SELECT n.nspname, t.typname FROM pg_catalog.pg_type t JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace WHERE t.oid = %d", oid))
	if err != nil || len(rows) == 0 {
		return err
	}
	oid, err = t.firstOID(ctx, "pg_type", "typ", topology.TableName{Schema: rows[0][0], Name: rows[0][1]}, oid)
	binary.BigEndian.PutUint32(message[1:], oid)
	return err
}

// firstOID returns the OID of a table or type on the first shard, or missing. prefix begins the names of the catalog's columns.
func (t *tables) firstOID(ctx context.Context, catalog, prefix string, name topology.TableName, missing uint32) (uint32, error) {
	rows, err := askFirst(t.cluster)(ctx, fmt.Sprintf(
		"SELECT o.oid FROM pg_catalog.%s o JOIN pg_catalog.pg_namespace n ON n.oid = o.%snamespace WHERE n.nspname = %s AND o.%[2]sname = %[4]s",
		catalog, prefix, topology.Literal(name.Schema), topology.Literal(name.Name)))
	if err != nil || len(rows) == 0 {
		return missing, err
	}
	oid, err := strconv.ParseUint(rows[0][0], 10, 32)
	return uint32(oid), err
}
