package sqltext

import (
	"cmp"
	"testing"
)

func TestWithoutCaller(t *testing.T) {
	for sql, want := range map[string]string{ // "": as it is
		`SELECT 1 /*a='b',traceparent='00-ab-01',tracestate='k%3Dv'*/`: `SELECT 1 /*a='b',traceparent='00000000',tracestate='00000'*/`,
		`/*traceparent='ab'*/ SELECT 'traceparent=''cd'''`:             `/*traceparent='00'*/ SELECT 'traceparent=''cd'''`,
		"SELECT 1; -- traceparent='ab'":                                "SELECT 1; -- traceparent='00'",
		`SELECT $$/*traceparent='ab'*/$$`:                              "",
		`SELECT FROM t WHERE traceparent='ab'`:                         "",
		"SELECT --traceparent='\n/*'*/ 1":                              "",
		`SELECT /*traceparent='*/ 1 /*'*/`:                             "",
		`SELECT /*traceparent='ab'`:                                    "",
		`SELECT /*traceparent=''*/`:                                    "",
	} {
		if got, want := WithoutCaller(sql, true), cmp.Or(want, sql); got != want {
			t.Errorf("WithoutCaller(%q) = %q, want %q", sql, got, want)
		}
	}
}

func TestOutline(t *testing.T) {
	for sql, want := range map[string][2]string{
		`/* me */ select $2, 'a' FROM t WHERE k = 7`: {"SELECT", "select $2, $3 FROM t WHERE k = $4"},
		`SET app.user = alice`:                       {"SET", "SET"},
		`'secret'`:                                   {"", ""},
	} {
		if word, shape := Outline(sql, true); [2]string{word, shape} != want {
			t.Errorf("Outline(%q) = %q, %q, want %q", sql, word, shape, want)
		}
	}
}
