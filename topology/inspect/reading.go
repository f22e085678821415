package inspect

import (
	"maps"
	"slices"

	"shardproxy/topology"
)

// reading caches what a transaction has read of its own changes so far. A migration changes many tables in one transaction, and keeps their locks.
// Without the reading, each statement would read all of them again.
//
// A reading holds until the transaction rolls back to a savepoint that is older. A locked relation is read again if its stamp is another one: see stampedSQL.
type reading struct {
	inForce   uint64                        // Version of the schema that was in force
	base      *topology.Schema              // that schema, or the one that the transaction has last read as a whole
	relations map[uint32]*topology.Relation // what has changed since base; Changes.tables also has the dropped ones

	xids, stamps string // arrays, as stampedSQL gives them
	kept         bool   // the previous reading was still valid
}

// These settings pass the last reading to stampedSQL.
const (
	xidsSetting   = "shardproxy.read_xids"
	stampsSetting = "shardproxy.read_stamps"
)

// stampedSQL has two queries for a WITH, which read the session's locks.
//
// held has the IDs of the transaction and of its open subtransactions. A rollback of changes that were read ends at least one subtransaction that was open at
// that reading. So the last reading is kept if all of its IDs are still there.
//
// stamped has the relations that the transaction may have changed. The stamp is a hash of the ctid and xmin of a relation's rows in the catalogs, so it is
// another one after a row was added, changed or removed. The stamp of a table includes its indexes.
const stampedSQL = `held AS MATERIALIZED (
			SELECT x.xids, coalesce(x.xids @> nullif(current_setting('` + xidsSetting + `'), '{}')::xid[], false) AS kept
			FROM (SELECT ARRAY(SELECT transactionid FROM locks WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock')) x(xids)),
		stamped AS MATERIALIZED (
			SELECT l.relation, l.relation::int8 # coalesce((SELECT CASE WHEN c.relkind NOT IN ('i', 'I', 't') THEN (
				SELECT bit_xor(hashtidextended(r.at, (r.catalog::int8 << 32) + age(r.writer))) FROM (
					SELECT c.tableoid, c.ctid, c.xmin
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_attrdef WHERE adrelid = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_constraint WHERE conrelid = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_trigger WHERE tgrelid = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_rewrite WHERE ev_class = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_policy WHERE polrelid = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_inherits WHERE inhrelid = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_sequence WHERE seqrelid = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_index WHERE indrelid = c.oid
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_class WHERE oid = ANY (ARRAY(SELECT indexrelid FROM pg_index WHERE indrelid = c.oid))
					UNION ALL SELECT tableoid, ctid, xmin FROM pg_description` +
	` WHERE objoid = ANY (c.oid || ARRAY(SELECT oid FROM pg_constraint WHERE conrelid = c.oid AND contype = 'f'
						UNION ALL SELECT oid FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'shardproxy_epoch'))
				) r(catalog, at, writer)) END FROM pg_class c WHERE c.oid = l.relation), 0) AS stamp
			FROM (SELECT DISTINCT relation FROM locks WHERE locktype = 'relation' AND relation >= 16384` +
	` AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'RowExclusiveLock')) l)`

// settings returns the SQL that passes r to stampedSQL. r may be nil.
func (r *reading) settings() string {
	xids, stamps := "{}", "{}"
	if r != nil {
		xids, stamps = r.xids, r.stamps
	}
	return "SET LOCAL " + xidsSetting + " = " + topology.Literal(xids) + "; SET LOCAL " + stampsSetting + " = " + topology.Literal(stamps)
}

// renames reports whether a column has got another name since r. The foreign keys of other tables have that name, though their stamps stay.
func (r *reading) renames(fresh map[uint32]*topology.Relation) bool {
	for oid, now := range fresh {
		was := r.relations[oid]
		for i := 0; was != nil && i < len(was.Numbers); i++ {
			if at := slices.Index(now.Numbers, was.Numbers[i]); at >= 0 && now.Columns[at].Name != was.Columns[i].Name {
				return true
			}
		}
	}
	return false
}

// with returns the relations of r after those with some OIDs were read again. One that is not among fresh was dropped.
func (r *reading) with(oids []uint32, fresh map[uint32]*topology.Relation) map[uint32]*topology.Relation {
	all := make(map[uint32]*topology.Relation, len(r.relations)+len(fresh))
	maps.Copy(all, r.relations)
	for _, oid := range oids {
		delete(all, oid)
	}
	maps.Copy(all, fresh)
	return all
}
