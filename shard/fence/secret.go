package fence

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	_ "embed" // for SecretSQL
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Secret is known to the proxies and to the shards, and to no client. A proxy works in the transaction of its client, with the client's role.
// With the secret it proves that a call is its own (docs/decisions/0051-the-proxy-proves-its-calls.md).
// It is nil for shards that an earlier version has installed: these take calls without a proof.
type Secret []byte

// SecretSQL gives a shard with a fence the table for the secret, and the functions that demand proofs.
//
//go:embed secret.sql
var SecretSQL string

// FunctionsSQL gives a shard with a fence all functions of schema shardproxy that proxies call, with their tables.
func FunctionsSQL() string {
	return SecretSQL + ";\n" + CrossingsSQL + ";\n" + RelocationsSQL + ";\n" + journalSQL
}

// HasSecret is the condition that SecretSQL has run on a shard.
const HasSecret = "pg_catalog.to_regclass('shardproxy.secret') IS NOT NULL"

// NewSecret draws a secret.
func NewSecret() Secret {
	s := make(Secret, sha256.Size)
	_, _ = rand.Read(s) // never fails
	return s
}

// ReadSecret returns the secret of a shard, nil if it has none. required says that RequireSecret has run there.
func ReadSecret(ctx context.Context, query inspect.Query) (s Secret, required bool, err error) {
	rows, err := query(ctx, "SELECT "+HasSecret)
	if err != nil || rows[0][0] != "t" {
		return nil, false, err
	}
	if rows, err = query(ctx, "SELECT pg_catalog.encode(value, 'hex'), required FROM shardproxy.secret"); err != nil || len(rows) == 0 {
		return nil, false, err
	}
	s, err = hex.DecodeString(rows[0][0])
	return s, rows[0][1] == "t", err
}

// Store gives a shard the secret. SecretSQL must have run there.
func (s Secret) Store(ctx context.Context, query inspect.Query) error {
	if has, _, err := ReadSecret(ctx, query); err != nil || slices.Equal(has, s) {
		return err
	}
	if _, err := query(ctx, "INSERT INTO shardproxy.secret (value) VALUES ("+bytesSQL(s)+
		`) ON CONFLICT ("only") DO UPDATE SET value = excluded.value`); err != nil {
		return fmt.Errorf("storing the secret: %w", err)
	}
	_, err := query(ctx, "SELECT") // pg_stat_activity shows the last statement of a session
	return err
}

// RequireSecret is the SQL after which only the proxies' proofs open the tables of schema shardproxy. Every role still reads the epoch of the fence.
// A role that a DBA has let read a table keeps that right.
const RequireSecret = `UPDATE shardproxy.secret SET required = true WHERE NOT required;
DO $$ DECLARE command text; BEGIN
	FOR command IN SELECT pg_catalog.format('REVOKE %s ON %s FROM %s CASCADE', g.privilege_type, c.oid::pg_catalog.regclass, CASE g.grantee` +
	` WHEN 0 THEN 'PUBLIC' ELSE g.grantee::pg_catalog.regrole::text END)
		FROM pg_catalog.pg_class c, pg_catalog.aclexplode(c.relacl) g
		WHERE c.relnamespace = 'shardproxy'::pg_catalog.regnamespace AND pg_catalog.pg_has_role(c.relowner, 'USAGE')
		AND g.grantee <> c.relowner AND pg_catalog.pg_get_userbyid(g.grantee) <> current_user
		AND (g.privilege_type <> 'SELECT' OR g.grantee = 0 AND c.relname !~ '^(fence|role_key|crossings)')
	LOOP
		EXECUTE command;
	END LOOP;
END $$`

// CopySecret gives a new shard, which has its fence, the secret of another one, if that has any, and the functions of schema shardproxy.
func CopySecret(ctx context.Context, from, to inspect.Query) error {
	secret, required, err := ReadSecret(ctx, from)
	if err != nil || secret == nil {
		return err
	}
	if _, err := to(ctx, FunctionsSQL()); err != nil {
		return err
	}
	if err := copyLevelSix(ctx, from, to); err != nil {
		return err
	}
	if err := secret.Store(ctx, to); err != nil || !required {
		return err
	}
	_, err = to(ctx, RequireSecret)
	return err
}

// copyLevelSix copies the function that a shard of feature level 6 has beyond FunctionsSQL. Proxies of that level need it until the upgrade.
func copyLevelSix(ctx context.Context, from, to inspect.Query) error {
	rows, err := from(ctx, `SELECT pg_catalog.pg_get_functiondef(f) FROM pg_catalog.to_regproc('shardproxy.decide_ahead') f WHERE f IS NOT NULL`)
	if err != nil || len(rows) == 0 {
		return err
	}
	_, err = to(ctx, rows[0][0]+"; GRANT EXECUTE ON FUNCTION shardproxy.decide_ahead TO PUBLIC")
	return err
}

// Prove returns the proof that shardproxy.demand_proof wants for an action with two arguments, which are in the encoding of the database.
// The proof is valid for no other call, and does not reveal the secret.
func (s Secret) Prove(action string, first, second []byte) []byte {
	all := sha256.New()
	all.Write(s)
	for _, part := range [][]byte{[]byte(action), first, second} {
		sum := sha256.Sum256(part)
		all.Write(sum[:])
	}
	return all.Sum(nil)
}

// ProofSQL is Prove as an SQL expression.
func (s Secret) ProofSQL(action, first, second string) string {
	return bytesSQL(s.Prove(action, []byte(first), []byte(second)))
}

// DecisionSQL returns the statement that records the decision of a commit. participants are the shards that are prepared.
func (s Secret) DecisionSQL(gid string, participants []string) string {
	names := make([]string, len(participants))
	for i, name := range participants {
		names[i] = topology.Literal(name)
	}
	values := topology.Literal(gid) + ", ARRAY[" + strings.Join(names, ",") + "]"
	if s == nil {
		return "INSERT INTO shardproxy.commits (gid, participants) VALUES (" + values + ")"
	}
	return "SELECT shardproxy.decide(" + values + ", " + s.ProofSQL("decide", gid, strings.Join(participants, ",")) + ")"
}

func bytesSQL(b []byte) string { return "pg_catalog.decode('" + hex.EncodeToString(b) + "', 'hex')" }
