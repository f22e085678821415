package main

import (
	"context"
	_ "embed" // for tpchScript
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"shardproxy/e2e/harness"
)

const (
	duckDBPackages = "duckdb==1.5.5 duckdb-extensions==1.5.5 duckdb-extension-tpch==1.5.5"
	tpchQueries    = 22
)

//go:embed tpch.py
var tpchScript string

// tpchWorkloads returns the two placements. Where the key of orders lacks the shard key, its index is not unique: a primary key would need a global index.
func tpchWorkloads() []workload {
	const dropConstraint, dropIndex = "ALTER TABLE orders DROP CONSTRAINT IF EXISTS orders_pkey", "DROP INDEX IF EXISTS orders_key"
	return []workload{
		{
			name:      "order",
			shardKeys: map[string]string{"orders": "o_orderkey", "lineitem": "l_orderkey"},
			indexes:   []string{dropConstraint, dropIndex, "ALTER TABLE orders ADD PRIMARY KEY (o_orderkey)"},
		},
		{
			name:      "customer",
			shardKeys: map[string]string{"customer": "c_custkey", "orders": "o_custkey", "lineitem": "l_orderkey"},
			indexes:   []string{dropConstraint, dropIndex, "CREATE INDEX orders_key ON orders (o_orderkey)"},
		},
	}
}

// generateTPCH takes the schema, the rows and the queries from DuckDB's extension. It needs python3.
func generateTPCH(ctx context.Context, scale float64) (dataSet, error) {
	set := dataSet{name: "tpch", scale: scale, indexes: []string{
		"ALTER TABLE region ADD PRIMARY KEY (r_regionkey)",
		"ALTER TABLE nation ADD PRIMARY KEY (n_nationkey)",
		"ALTER TABLE supplier ADD PRIMARY KEY (s_suppkey)",
		"ALTER TABLE part ADD PRIMARY KEY (p_partkey)",
		"ALTER TABLE partsupp ADD PRIMARY KEY (ps_partkey, ps_suppkey)",
		"ALTER TABLE customer ADD PRIMARY KEY (c_custkey)",
		"ALTER TABLE lineitem ADD PRIMARY KEY (l_orderkey, l_linenumber)",
		"CREATE INDEX ON lineitem (l_partkey, l_suppkey)",
		"CREATE INDEX ON orders (o_custkey)",
	}}
	dir, err := installTPCH(ctx, scale)
	if err != nil {
		return set, err
	}
	for _, name := range []string{"region", "nation", "supplier", "part", "partsupp", "customer", "orders", "lineitem"} {
		create, err := os.ReadFile(filepath.Join(dir, name+".sql"))
		if err != nil {
			return set, err
		}
		set.schema = append(set.schema, string(create))
		set.tables = append(set.tables, table{name, func(w io.Writer) error { return copyFile(w, filepath.Join(dir, name+".csv")) }})
	}
	for i := range tpchQueries {
		name := fmt.Sprint("q", i+1)
		sql, err := os.ReadFile(filepath.Join(dir, name+".sql"))
		if err != nil {
			return set, err
		}
		set.queries = append(set.queries, query{name, string(sql)})
	}
	return set, nil
}

// installTPCH returns the folder in the user's cache that has the files of tpch.py.
func installTPCH(ctx context.Context, scale float64) (string, error) {
	duckDB, err := harness.Install("duckdb", duckDBPackages, func(dir string) error {
		if _, err := harness.Run(ctx, harness.InstallPatience, dir, nil, "python3", "-m", "venv", "--clear", "venv"); err != nil {
			return err
		}
		_, err := harness.Run(ctx, harness.InstallPatience, dir, nil, filepath.Join(dir, "venv/bin/pip"), strings.Fields("install -q "+duckDBPackages)...)
		return err
	})
	if err != nil {
		return "", err
	}
	return harness.Install(fmt.Sprint("tpch-", scale), duckDBPackages+tpchScript, func(dir string) error {
		_, err := harness.Run(ctx, harness.InstallPatience, dir, nil, filepath.Join(duckDB, "venv/bin/python"), "-c", tpchScript, fmt.Sprint(scale))
		return err
	})
}

func copyFile(w io.Writer, name string) error {
	file, err := os.Open(name)
	if err != nil {
		return err
	}
	defer file.Close()
	_, err = io.Copy(w, file)
	return err
}
