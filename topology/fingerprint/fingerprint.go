package fingerprint

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Fingerprint is the whole schema of one shard, with a text for each object. Equal objects have equal texts on all
// servers, because the texts have no OIDs, use qualified names, and do not depend on the session's settings. Some things
// are left out, because an application does not see them or they may differ: the proxy's own schema and its fence
// triggers, the objects of an extension (only its name and version count), values of sequences, unshared tables (see topology.Table), tablespaces, and storage
// parameters of tables.
//
// The names of constraints and indexes and the order of columns belong to the schema, because statements that run on all
// shards may depend on them.
type Fingerprint struct {
	Shard string // the name by which Differences calls the shard
	Sum   string // see ReadSum

	objects map[objectKey]object
	columns map[string][]string // the columns of each table, in their order
}

// objectKey identifies an object by its kind and its qualified name, which has quotes where SQL needs them.
type objectKey struct{ kind, name string }

// object has what is compared of an object.
type object struct {
	part   string   // the table, function … to which it belongs: if that is missing, so is the object
	values []string // the values of the aspects of its kind
}

// Read reads the whole schema by one statement, which takes the shard some 0.1 ms for each table. It runs in a transaction
// of its own, so query must not be in one. If a table is locked, it soon returns an error. It does not change the session's
// settings. shard is for Fingerprint.Shard.
func Read(ctx context.Context, query inspect.Query, shard string) (*Fingerprint, error) {
	rows, err := query(ctx, settingsSQL+objectsSQL+"SELECT kind, name, part, place, def FROM objects ORDER BY place")
	if err != nil {
		return nil, fmt.Errorf("reading the schema of shard %s: %w", shard, err)
	}
	f, err := newFingerprint(shard, rows)
	if err != nil {
		return nil, fmt.Errorf("reading the schema of shard %s: %w", shard, err)
	}
	return f, nil
}

// ReadSum returns the Fingerprint.Sum of the shard, which the server computes. Two shards with the same sum have the same schema.
// If the sums differ, the schemas may still be equal, because a server may not store its texts in UTF8. ReadSum takes
// the shard as long as Read, but sends almost nothing over the network.
func ReadSum(ctx context.Context, query inspect.Query) (string, error) {
	rows, err := query(ctx, settingsSQL+objectsSQL+sumSQL)
	if err == nil && (len(rows) != 1 || len(rows[0]) != 1) {
		err = fmt.Errorf("%d rows instead of one value", len(rows))
	}
	if err != nil {
		return "", fmt.Errorf("reading the checksum of the schema: %w", err)
	}
	return rows[0][0], nil
}

// These characters separate the parts of a row, and the aspects in a definition. Names hardly ever contain them.
const (
	aspectSeparator = "\x1f"
	partSeparator   = "\x1e"
)

// sumSQL must compute the same sum as newFingerprint. The objects come in any order, so their hashes are combined by XOR. That
// works because no two objects are equal.
var sumSQL = "SELECT concat(count(*), ' ', bit_xor(" +
	topology.KeyText.HashSQL("concat(kind, chr(30), name, chr(30), place, chr(30), def)") + ")) FROM objects"

func newFingerprint(shard string, rows [][]string) (*Fingerprint, error) {
	f := &Fingerprint{Shard: shard, objects: make(map[objectKey]object, len(rows)), columns: make(map[string][]string)}
	sum := int64(0)
	for _, row := range rows {
		if len(row) != 5 {
			return nil, fmt.Errorf("a row has %d values instead of 5", len(row))
		}
		kind, name, part, place, def := row[0], row[1], row[2], row[3], row[4]
		f.objects[objectKey{kind, name}] = object{part: part, values: strings.Split(def, aspectSeparator)}
		if kind == kindColumn {
			f.columns[part] = append(f.columns[part], name)
		}
		sum ^= topology.HashText(strings.Join([]string{kind, name, place, def}, partSeparator)).Signed()
	}
	f.Sum = strconv.Itoa(len(rows)) + " "
	if len(rows) > 0 {
		f.Sum += strconv.FormatInt(sum, 10)
	}
	return f, nil
}

// Difference is one difference between the schemas of two shards.
type Difference struct {
	Kind string // of the object: table, column, index …
	Name string // of the object, qualified: email of public.users
	What string // the difference, as the end of a sentence: is text here, varchar(20) on s1
}

func (d Difference) String() string { return d.Kind + " " + d.Name + " " + d.What }

// Lesser reports whether the difference cannot change the result of a statement. A statement may be slower on one of the shards, or be refused there.
func (d Difference) Lesser() bool {
	switch d.Kind {
	case kindOwner, kindPrivilege, kindRevocation, kindStatistics:
		return true
	}
	return false
}
