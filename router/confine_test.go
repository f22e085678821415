package router

import (
	"testing"

	"shardproxy/topology"
)

func TestConfine(t *testing.T) {
	of := func(table topology.TableName, rows string) (Confinement, error) {
		switch table.Name {
		case "t":
			return Confinement{Where: rows + ".k > 0", Columns: []string{"k", "V"}, Spread: true}, nil
		case "slots":
			return Confinement{Instead: "SELECT 1"}, nil
		}
		return Confinement{}, nil
	}
	const join = " JOIN (SELECT) shardproxy_1 ON t.k > 0"
	for sql, want := range map[string]Confined{
		"COPY public.t TO STDOUT": {SQL: `COPY (SELECT k, "V" FROM ONLY public.t` + join + ") TO STDOUT", Spread: true, Scan: true},
		"COPY t (k) TO STDOUT (FORMAT binary)": {
			SQL: "COPY (SELECT k FROM ONLY t" + join + ") TO STDOUT WITH (FORMAT BINARY)", Spread: true,
			Scan: true, Binary: true,
		},
		"COPY (SELECT k FROM t WHERE f(k)) TO STDOUT": {SQL: "COPY (SELECT k FROM t" + join + " WHERE f(k)) TO STDOUT", Spread: true, Scan: true},
		"SELECT * FROM t x":                           {SQL: "SELECT * FROM t x JOIN (SELECT) shardproxy_1 ON x.k > 0", Spread: true, Scan: true},
		"SELECT max(k) FROM t":                        {SQL: "SELECT max(k) FROM t" + join, Spread: true},
		"SELECT k FROM t ORDER BY k":                  {SQL: "SELECT k FROM t" + join + " ORDER BY k", Spread: true},
		"SELECT (SELECT k FROM t) FROM r":             {SQL: "SELECT (SELECT k FROM t" + join + ") FROM r", Spread: true},
		"select * from slots s":                       {SQL: "SELECT * FROM (SELECT 1) s", Scan: true},
		"with t as (select 1) select * from t":        {SQL: "with t as (select 1) select * from t"},
		"begin; lock t":                               {SQL: "begin; lock t", Control: true},
		"no SQL":                                      {SQL: "no SQL"},
	} {
		if got, err := Confine(sql, of); err != nil || got != want {
			t.Errorf("Confine(%s) =\n%+v, %v; want\n%+v", sql, got, err, want)
		}
	}
	for _, sql := range []string{"SELECT * FROM t TABLESAMPLE SYSTEM (1)", "SELECT * FROM slots TABLESAMPLE SYSTEM (1)"} {
		if got, err := Confine(sql, of); err == nil {
			t.Errorf("Confine(%s) = %+v, want an error", sql, got)
		}
	}
}
