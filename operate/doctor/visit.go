package doctor

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unique"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/progress"
	"shardproxy/rebalance/mover"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// visit is what was found on one node.
type visit struct {
	node topology.Node
	err  error // why nothing is known of the node
	facts

	// The fields below are only read from a primary. partly says why some of them could not be read.
	partly       error
	prepared     []prepared
	records      records
	left         []mover.Leftover // what moves have on the shard, also those under way
	sum          string           // fingerprint of its schema
	invalid      []invalidIndex
	streams      streams
	viewsMadeFor int              // see globalindex.ViewsMadeFor
	levels       *topology.Levels // nil: the shard has no fence
}

// shardVisit is what was found on the nodes of one shard.
type shardVisit struct {
	*topology.Shard
	primary  visit
	replicas []visit
}

// visitAll visits all nodes. The result has the order of the map.
func (x *examination) visitAll(ctx context.Context) []shardVisit {
	list := make([]shardVisit, len(x.snap.Shards))
	each(ctx, "examining shards", len(list), func(i int) {
		v := &list[i]
		v.Shard = &x.snap.Shards[i]
		for _, node := range v.Nodes {
			if node.Role == topology.Primary {
				v.primary = x.visitPrimary(ctx, v.Name, node)
			} else {
				v.replicas = append(v.replicas, x.visitNode(ctx, node, func(context.Context, inspect.Query, *visit) error { return nil }))
			}
		}
	})
	return list
}

// each calls f for every number below n, at most parallel of them at the same time. doing names the pass in lines of progress.
func each(ctx context.Context, doing string, n int, f func(i int)) {
	done := progress.Count(ctx, doing, n)
	var g errgroup.Group
	g.SetLimit(parallel)
	for i := range n {
		g.Go(func() error {
			f(i)
			done()
			return nil
		})
	}
	_ = g.Wait() // the functions return no error
}

// visitNode reads the facts of a node, and then calls more.
func (x *examination) visitNode(ctx context.Context, node topology.Node, more func(context.Context, inspect.Query, *visit) error) visit {
	ctx, cancel := context.WithTimeout(ctx, x.ShardTime)
	defer cancel()
	v := visit{node: node}
	known := false
	err := x.OnNode(ctx, node, func(query inspect.Query) (err error) {
		if v.facts, err = readFacts(ctx, query); err != nil {
			return err
		}
		known = true
		v.partly = more(ctx, query, &v)
		return nil
	})
	if !known {
		v.err = err
		if err == nil || ctx.Err() != nil {
			v.err = fmt.Errorf("no answer within %v", x.ShardTime)
		}
	}
	return v
}

func (x *examination) visitPrimary(ctx context.Context, shard string, node topology.Node) visit {
	return x.visitNode(ctx, node, func(ctx context.Context, query inspect.Query, v *visit) error {
		if v.recovery {
			return nil // a replica has the same objects as its primary
		}
		var errs []error
		for _, read := range []func(context.Context, inspect.Query, *visit) error{readSum, readPrepared, readRecords, readLeft, readInvalid, readLevels} {
			errs = append(errs, read(ctx, query, v))
		}
		return errors.Join(append(errs, x.readStreams(ctx, query, shard, v))...)
	})
}

// answers reports whether the shard's primary was read, so that it can be compared with others.
func (v *shardVisit) answers() bool { return v.primary.err == nil && !v.primary.recovery }

// first returns the first shard that answers, nil if none does. Statements are planned with its schema, and the other
// shards are compared with it.
func first(shards []shardVisit) *shardVisit {
	for i := range shards {
		if shards[i].answers() {
			return &shards[i]
		}
	}
	return nil
}

// facts are the properties of a server and its database.
type facts struct {
	version        int // as server_version_num
	recovery       bool
	preparedMax    int // max_prepared_transactions
	walLevel       string
	replicationMax int           // the lower of max_replication_slots and max_wal_senders
	connections    int           // connections that ordinary roles may open
	server         string        // identifies the database; its replicas have the same value
	identity       string        // identifies the database on this server, until the server is restarted
	skew           time.Duration // of the server's clock against that of this proxy
	skewError      time.Duration // the largest error of skew
	encoding       string
	collation      string
	settings       unique.Handle[string] // values of comparedSettings, stored once for all shards that have the same
}

// comparedSettings lists settings that a session begins with and that change results. A client that does not set them
// must find the same values on each shard.
var comparedSettings = []string{
	"TimeZone", "DateStyle", "IntervalStyle", "search_path", "standard_conforming_strings", "default_transaction_isolation",
	"default_transaction_read_only", "default_text_search_config", "bytea_output", "extra_float_digits", "lc_monetary", "lc_numeric", "lc_time",
	"backslash_quote", "array_nulls", "transform_null_equals", "xmloption", "row_security",
}

// majorOf returns the major version of a server_version_num.
func majorOf(version int) int { return version / 10_000 }

var factsQuery = func() string {
	var b strings.Builder
	b.WriteString(`SELECT pg_catalog.current_setting('server_version_num'), pg_catalog.pg_is_in_recovery(),
		pg_catalog.current_setting('max_prepared_transactions'), pg_catalog.current_setting('wal_level'),
		pg_catalog.current_setting('max_connections')::pg_catalog.int4 - pg_catalog.current_setting('superuser_reserved_connections')::pg_catalog.int4
			- coalesce(nullif(pg_catalog.current_setting('reserved_connections', true), ''), '0')::pg_catalog.int4,
		pg_catalog.concat(CASE WHEN pg_catalog.to_regproc('pg_catalog.aurora_version') IS NULL THEN (SELECT c.system_identifier` +
		` FROM pg_catalog.pg_control_system() c) END, ' ', d.oid),
		pg_catalog.concat(pg_catalog.current_setting('port'), ' ', EXTRACT(epoch FROM pg_catalog.pg_postmaster_start_time())),
		(EXTRACT(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::pg_catalog.int8,
		pg_catalog.pg_encoding_to_char(d.encoding),
		pg_catalog.concat_ws(' ', j->>'datlocprovider', d.datcollate, d.datctype, coalesce(j->>'datlocale', j->>'daticulocale'), j->>'daticurules'),
		least(pg_catalog.current_setting('max_replication_slots')::pg_catalog.int4, pg_catalog.current_setting('max_wal_senders')::pg_catalog.int4)`)
	for _, name := range comparedSettings {
		b.WriteString(", pg_catalog.current_setting('" + name + "')")
	}
	b.WriteString(" FROM pg_catalog.pg_database d CROSS JOIN LATERAL pg_catalog.to_jsonb(d) j WHERE d.datname = pg_catalog.current_database()")
	return b.String()
}()

// settingsOf stores the values of comparedSettings.
func settingsOf(values []string) unique.Handle[string] {
	return unique.Make(strings.Join(values, "\x1f"))
}

// settingValues returns the values of comparedSettings.
func (f *facts) settingValues() []string { return strings.Split(f.settings.Value(), "\x1f") }

const factsBefore = 11 // columns before the values of comparedSettings

func readFacts(ctx context.Context, query inspect.Query) (f facts, err error) {
	from := time.Now()
	rows, err := query(ctx, factsQuery)
	took := time.Since(from)
	if err != nil {
		return f, err
	}
	if len(rows) != 1 || len(rows[0]) != factsBefore+len(comparedSettings) {
		return f, fmt.Errorf("%d rows instead of one with %d values", len(rows), factsBefore+len(comparedSettings))
	}
	row := rows[0]
	number := func(i int) int64 {
		n, e := strconv.ParseInt(row[i], 10, 64)
		if e != nil && err == nil {
			err = e
		}
		return n
	}
	f = facts{
		version: int(number(0)), recovery: row[1] == "t", preparedMax: int(number(2)), walLevel: row[3], connections: int(number(4)),
		server: row[5], identity: row[5] + " " + row[6], encoding: row[8], collation: row[9], replicationMax: int(number(10)),
		settings: settingsOf(row[factsBefore:]),
	}
	f.skew = time.UnixMicro(number(7)).Sub(from.Add(took / 2))
	f.skewError = took / 2
	return f, err
}
