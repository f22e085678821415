package globalindex

import (
	"encoding/binary"
	"encoding/hex"
	"strconv"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// Caller writes the calls by which a session reads and changes entries and keys.
type Caller struct {
	Secret  fence.Secret
	Foreign bool // the client's encoding differs from the shards', so entries and keys are in hexadecimal digits: see Caller.Report
}

// Call is a statement with its parameters, in binary format.
type Call struct {
	SQL    string
	Params [][]byte
}

// Change is a change of one table of entries. Gone and Came are arrays of text in binary format, with entries as ReadReport gives them.
type Change struct {
	Entries    string
	Gone, Came []byte
	Strict     bool // it fails with 23505 where it has given Taken before
}

// Taken is the result of a Change that has only removed entries, because one of the new values has an entry already.
const Taken = "shardproxy:taken"

// Change returns the call that changes entries, table by table. The call has one column for each table, with the table's name if its constraint is DEFERRABLE:
// see Defer. The shard first evaluates the conditions in before, which must be true.
func (c Caller) Change(changes []Change, before ...string) Call {
	var call Call
	calls := make([]string, len(changes))
	for i, change := range changes {
		parameter := func(n int) string { return "$" + strconv.Itoa(len(call.Params)+n) }
		arguments, params := readEntries(parameter(1), c.Foreign)+", "+readEntries(parameter(2), c.Foreign), [][]byte{change.Gone, change.Came}
		if c.Secret != nil {
			arguments, params = arguments+", "+parameter(3)+"::pg_catalog.bytea", c.provenChange(change.Entries, change.Gone, change.Came)
		}
		if change.Strict {
			arguments += ", true"
		}
		calls[i], call.Params = Function(change.Entries)+"("+arguments+")", append(call.Params, params...)
	}
	if call.SQL = "SELECT " + strings.Join(calls, ", "); len(before) > 0 {
		call.SQL += " WHERE " + strings.Join(before, " AND ")
	}
	return call
}

// ChangeKeys changes a table of keys. The arrays are as for Change. If gone is empty, the keys of came are new; if came is empty, those of gone are removed;
// else each of gone becomes the one at its place in came. copies says that the shard may have unowned rows, which must not change.
func (c Caller) ChangeKeys(keys string, gone, came []byte, copies bool) Call {
	call := Call{Function(keys) + "(" + c.twoLists() + ")", [][]byte{gone, came}}
	if c.Secret != nil && len(gone) <= arrayHead { // new keys start no cascade
		return Call{"SELECT " + Function(keys) + "(" + c.twoLists() + ", $3::pg_catalog.bytea, false)", c.provenChange(keys, gone, came)}
	}
	if c.Secret != nil {
		call = Call{
			"shardproxy_index.change_keys(" + topology.Literal(keys) + "::pg_catalog.text, " + c.twoLists() + ", $3::pg_catalog.bytea)",
			c.provenChange(keys, gone, came),
		}
	}
	if copies {
		call.SQL = "pg_catalog.set_config('shardproxy.copies', 'on', true), " + call.SQL + ", pg_catalog.set_config('shardproxy.copies', '', true)"
	}
	call.SQL = "SELECT pg_catalog.set_config('shardproxy.path', pg_catalog.current_setting('search_path'), true), " + call.SQL
	return call
}

// FindKeys returns the call that selects, from an array of keys, the keys whose parent row is on the shard.
func (c Caller) FindKeys(keys string, wanted []byte) Call {
	arguments, params := readEntries("$1", c.Foreign), [][]byte{wanted}
	if c.Secret != nil {
		arguments, params = arguments+", $2::pg_catalog.bytea", append(params, c.Secret.Prove("find "+keys, c.joined(wanted), nil))
	}
	return Call{"SELECT " + c.text("k") + " FROM " + Function(keys+topology.HereSuffix) + "(" + arguments + ") AS f(k)", params}
}

// AddCounterparts is FindKeys for a table of keys with counterparts. children has Counterpart.Children for each key.
func (c Caller) AddCounterparts(keys string, wanted, children []byte) Call {
	here := keys + topology.HereSuffix
	return Call{
		"SELECT " + c.text("k") + " FROM " + Function(here) + "(" + c.twoLists() + ", $3::pg_catalog.bytea) AS f(k)", c.provenChange(here, wanted, children),
	}
}

// LockParents is AddCounterparts for counterparts that the caller adds. Unless it waits, it passes over parents that others have locked.
// ParseLockedParent reads its rows. Only shards of level 7 have the function.
func (c Caller) LockParents(keys string, wanted, children []byte, waits bool) Call {
	here := keys + topology.HereSuffix
	return Call{
		"SELECT " + c.text("k") + ", " + c.text("lacks") + ", since, oldest, " + xidSQL + ", shardproxy_index.server_history() FROM " + Function(here) +
			"(" + c.twoLists() + ", $3::pg_catalog.bytea, " + strconv.FormatBool(waits) + ") AS f(k, lacks, since, oldest)",
		c.provenChange(here, wanted, children),
	}
}

// text is the SQL of a column in the form of ReadReport.
func (c Caller) text(column string) string {
	if c.Foreign {
		return "pg_catalog.encode(pg_catalog.convert_to(" + column + ", pg_catalog.getdatabaseencoding()), 'hex')"
	}
	return column
}

// Find returns the call that reads the entries with some places. The place of an entry is the hash of its values.
// Each row has the place, the shard key of the entry's row, and whether that key is NULL. places is a number, or an array of numbers, as text.
func (c Caller) Find(entries string, places []byte) Call {
	if c.Secret != nil {
		return Call{
			"SELECT * FROM " + Function(entries) + "($1::pg_catalog.text, $2::pg_catalog.bytea)",
			[][]byte{places, c.Secret.Prove("find "+entries, places, nil)},
		}
	}
	among := "$1::pg_catalog.text::pg_catalog.int8"
	if places[0] == '{' { // the sub-query hides how long the array is: see make
		among = "ANY ((SELECT $1::pg_catalog.text::pg_catalog.int8[])::pg_catalog.int8[])"
	}
	return Call{"SELECT " + topology.EntryPlace + ", " + topology.EntryKey + ", " + topology.EntryKey + " IS NULL FROM " + Function(entries) +
		" WHERE " + topology.EntryPlace + " OPERATOR(pg_catalog.=) " + among, [][]byte{places}}
}

// HidesKey asks whether errors must hide the values of a table of entries from the session's role. $1 is the table's name. If so, the query gives one row:
// an empty text and $1. Only shards with a secret have its function.
const HidesKey = "SELECT '', $1::pg_catalog.text WHERE shardproxy_index.hides_key($1::pg_catalog.text)"

func (c Caller) twoLists() string {
	return readEntries("$1", c.Foreign) + ", " + readEntries("$2", c.Foreign)
}

// provenChange gives the parameters of a change, with their proof.
func (c Caller) provenChange(name string, gone, came []byte) [][]byte {
	return [][]byte{gone, came, c.Secret.Prove("change "+name, c.joined(gone), c.joined(came))}
}

// arrayHead is the number of bytes before the first element of an array in binary format. An empty array may be shorter.
const arrayHead = 20

// joined gives the elements of an array in binary format one after another, in the encoding of the database.
func (c Caller) joined(array []byte) []byte {
	all := make([]byte, 0, len(array))
	for left := array[min(arrayHead, len(array)):]; len(left) > 0; {
		end := 4 + binary.BigEndian.Uint32(left)
		if c.Foreign {
			all, _ = hex.AppendDecode(all, left[4:end]) // a shard has written the digits
		} else {
			all = append(all, left[4:end]...)
		}
		left = left[end:]
	}
	return all
}

// readEntries is the SQL of an array of entries that comes as a parameter in the form of Caller.Report.
func readEntries(parameter string, foreign bool) string {
	list := parameter + "::pg_catalog.text[]"
	if foreign {
		return "ARRAY(SELECT pg_catalog.convert_from(pg_catalog.decode(e, 'hex'), pg_catalog.getdatabaseencoding()) FROM pg_catalog.unnest(" +
			list + ") AS u(e))"
	}
	return list
}
