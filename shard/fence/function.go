package fence

import (
	"fmt"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// function is one of the three functions that a fence has on a shard.
type function struct {
	name      string
	arguments string
	returns   string
	options   string // the part after LANGUAGE plpgsql
	form      string // the options as readFunctions reads them
	body      string
}

// The bodies name all that they call with its schema, operators too, so that the search_path of a client cannot
// change the meaning. That is why they do not use BETWEEN, NULLIF or IN.

const (
	ownsName    = "owns"
	staleName   = "refuse_stale"
	foreignName = "refuse_foreign"
)

// formPlacesNull is the form of the function owns that is called for NULL too.
const formPlacesNull = "plpgsql s f s f bool"

// functions returns the functions that a state needs, in the order in which they are created.
func functions(st *State) []function {
	owns := function{
		name: ownsName, arguments: "hash bigint", returns: "boolean", options: "STABLE STRICT PARALLEL SAFE",
		form: "plpgsql s t s f bool", body: ownsBody(st.Owned),
	}
	if st.PlacesNull {
		owns.options, owns.form = "STABLE PARALLEL SAFE", formPlacesNull
		owns.body = strings.Replace(owns.body, "(hash, ", "(coalesce(hash, '0'::bigint), ", 1)
	}
	return []function{
		owns,
		{
			name: staleName, returns: "trigger", options: "VOLATILE", form: "plpgsql v f u f trigger",
			body: staleBody(st.Shard, st.Epoch),
		},
		{
			name: foreignName, returns: "trigger", options: "VOLATILE", form: "plpgsql v f u f trigger",
			body: foreignBody(st.Shard),
		},
	}
}

func (f *function) create() string {
	return fmt.Sprintf("CREATE OR REPLACE FUNCTION %s.%s(%s) RETURNS %s LANGUAGE plpgsql %s AS %s",
		Schema, f.name, f.arguments, f.returns, f.options, topology.Literal(f.body))
}

// The owned hashes are one constant, which is searched by bisection. A chain of comparisons would be prepared again
// in each transaction, which takes 5 ms and 80 MB for 16,384 ranges (docs/decisions/0007-fences.md).
const (
	ownsHead = `-- Made by shardproxy, which undoes what is changed here. The numbers are pairs: the first key hash of a range that
-- the shard owns, and the first behind it; the last range may have no end. A hash is owned if an odd number of them is at
-- or below it. With the shard key in place of k:  SELECT shardproxy.owns(hashint8extended(k, ` + hashSeed + `))
BEGIN
	RETURN (pg_catalog.width_bucket(hash, '{`
	ownsTail = `}'::bigint[]) OPERATOR(pg_catalog.&) 1) OPERATOR(pg_catalog.=) 1;
END`
)

func ownsBody(owned []topology.KeyRange) string {
	text := make([]byte, 0, len(ownsHead)+len(ownsTail)+42*len(owned))
	text = appendPairs(append(text, ownsHead...), owned)
	return string(append(text, ownsTail...))
}

// OwnedAtSnapshot returns the condition that the shard owned a hash when the transaction took its snapshot. The function owns would answer by its
// latest body. hash is an expression of type bigint.
func OwnedAtSnapshot(hash string) string {
	return "(pg_catalog.width_bucket(" + hash + ", (SELECT pg_catalog.substring(prosrc, '''([{][^}]*[}])''')::bigint[] FROM pg_catalog.pg_proc" +
		" WHERE oid = 'shardproxy.owns(bigint)'::pg_catalog.regprocedure)) & 1) = 1"
}

// appendPairs writes the first hash of each range, and the first hash after it unless the range ends with the ring.
func appendPairs(text []byte, owned []topology.KeyRange) []byte {
	for i, r := range owned {
		if i > 0 {
			text = append(text, ',')
		}
		text = strconv.AppendInt(text, r.Start.Signed(), 10)
		if r.End != 0 {
			text = append(text, ',')
			text = strconv.AppendInt(text, r.End.Signed(), 10)
		}
	}
	return text
}

// parseOwns reads the list of owned ranges from a body of the function owns. The body may be from another release, or
// have been edited outside of the list.
func parseOwns(body string) (owned []topology.KeyRange, ok bool) {
	_, list, ok := strings.Cut(body, "'{")
	if ok {
		list, _, ok = strings.Cut(list, "}'")
	}
	if !ok {
		return nil, false
	}
	return parsePairs(list)
}

// parsePairs reads a list that appendPairs has written.
func parsePairs(list string) (owned []topology.KeyRange, ok bool) {
	if list == "" {
		return nil, true
	}
	var last topology.KeyHash
	for i, text := range strings.Split(list, ",") {
		n, err := strconv.ParseInt(text, 10, 64)
		h := topology.FromSigned(n)
		switch {
		case err != nil, i > 0 && h <= last:
			return nil, false
		case i%2 == 0:
			owned = append(owned, topology.KeyRange{Start: h})
		default:
			owned[len(owned)-1].End = h
		}
		last = h
	}
	return owned, true
}

// sessionEpoch is the SQL for the epoch that the session has set. current_setting gives NULL for a setting that was never made, and an empty string after a SET
// LOCAL has ended. The leading 0 turns both into 0. The cast refuses a text that is not a number.
const sessionEpoch = "('0'::pg_catalog.text OPERATOR(pg_catalog.||) coalesce(pg_catalog.current_setting('shardproxy.epoch', true), ''))::bigint"

// letMovers lets sessions of a move pass: they write rows to a shard before it owns them, and delete rows from a
// shard that does not own them any more.
const letMovers = `IF pg_catalog.current_setting('shardproxy.move', true) OPERATOR(pg_catalog.<>) ''::pg_catalog.text THEN
		RETURN NULL;
	END IF;`

func staleBody(shard string, epoch topology.Epoch) string {
	return fmt.Sprintf(`-- Made by shardproxy, which undoes what is changed here.
BEGIN
	`+letMovers+`
	IF %[5]s OPERATOR(pg_catalog.<) '%[1]d'::bigint THEN
		RAISE EXCEPTION USING ERRCODE = '40001', SCHEMA = '%[2]s', TABLE = 'fence', CONSTRAINT = '%[3]s',
			MESSAGE = pg_catalog.format('shard %%s takes writes to %%I.%%I from epoch %[1]d of the topology on, and this session is at epoch %%s',
				%[4]s, TG_TABLE_SCHEMA, TG_TABLE_NAME, %[5]s),
			HINT = 'Write through a proxy. To write here all the same, see by shardctl locate that the rows belong here, and SET shardproxy.epoch = %[1]d.';
	END IF;
	RETURN NULL;
END`, epoch, Schema, ConstraintEpoch, topology.Literal(shard), sessionEpoch)
}

func foreignBody(shard string) string {
	return fmt.Sprintf(`-- Made by shardproxy, which undoes what is changed here.
BEGIN
	`+letMovers+`
	RAISE EXCEPTION USING ERRCODE = '23514', SCHEMA = '%s', TABLE = 'fence', CONSTRAINT = '%s',
		MESSAGE = pg_catalog.format('shard %%s does not own the shard key of a row of %%I.%%I', %s, TG_TABLE_SCHEMA, TG_TABLE_NAME),
		HINT = 'Write through a proxy; shardctl locate tells which shard owns a key.';
END`, Schema, ConstraintOwner, topology.Literal(shard))
}
