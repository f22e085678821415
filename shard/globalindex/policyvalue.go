package globalindex

import _ "embed" // for policyValueSQL

//go:embed policyvalue.sql
var policyValueSQL string

// SetPolicyValues gives a transaction the values for shardproxy_index.policy_value.
// The client can read the setting, so the proof in it holds for this transaction only.
const SetPolicyValues = `SELECT WHERE pg_catalog.set_config('shardproxy.policy_values', ` +
	`pg_catalog.concat(pg_catalog.encode(pg_catalog.sha256($2::pg_catalog.bytea
	OPERATOR(pg_catalog.||) pg_catalog.timestamptz_send(pg_catalog.now()) OPERATOR(pg_catalog.||) pg_catalog.int4send(pg_catalog.pg_backend_pid())), ` +
	`'hex'), ' ', $1::pg_catalog.text), true) IS NULL`

// ClearPolicyValues removes the values of SetPolicyValues.
const ClearPolicyValues = "SET LOCAL shardproxy.policy_values = ''"

// PolicyValues returns the parameters of SetPolicyValues. values is a JSON object without blanks.
func (c Caller) PolicyValues(values []byte) [][]byte {
	return [][]byte{values, c.Secret.Prove("policy values", values, nil)}
}
