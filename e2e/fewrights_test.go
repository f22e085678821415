package e2e

import (
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/e2e/harness"
	"shardproxy/internal/postgres"
)

// clerk is a role that may read and write the rows of the corpus, and nothing else. The owner of the tables may SET ROLE to it.
const clerk = "clerk"

// rightsSample are the files that TestCorpusWithFewRights runs with -short: those for which the proxy does the most work of its own.
var rightsSample = []string{"22_gather", "28_update_key", "38_foreign_keys", "42_homes", "47_trigger_errands"}

// withoutPolicies are the files in which a policy makes an early statement fail on both servers, after which the answers differ in a known way.
var withoutPolicies = []string{
	"35_sequence_calls", // the proxy draws the numbers of all rows of an INSERT first, so a failed one leaves a wider gap
	"71_copy_computed",  // the proxy reports an undefined currval at Bind, PostgreSQL at Execute
	"71_homes_altered",  // the detail of 42804 names bigint, the type in the table of keys, for an integer key
}

// furtherRefusals finds the refusals that the clerk may get where the owner gets none. The manual names each.
var furtherRefusals = regexp.MustCompile(strings.Join([]string{
	"cannot change its shard: .*(row level security|might not hold or act there)",
	"has tables under row security, where its owner may see other rows",
}, "|"))

// TestCorpusWithFewRights runs the corpus as applications are deployed: the owner changes the schema, and a role with few rights does all else. The second
// variant also has a policy on each table, which hides the rows of one user. Each statement must be answered as by one plain PostgreSQL, or be refused.
func TestCorpusWithFewRights(t *testing.T) {
	paths, err := filepath.Glob("corpus/*.sql")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	plainDSN, proxyDSN := serversWithClerk(t)
	for _, variant := range []string{"grants", "policies"} {
		for i, path := range paths {
			file := strings.TrimSuffix(filepath.Base(path), ".sql")
			if testing.Short() && !slices.Contains(rightsSample, file) || variant == "policies" && slices.Contains(withoutPolicies, file) {
				continue
			}
			t.Run(variant+"/"+file, func(t *testing.T) {
				v := variants[i%len(variants)]
				d := &clerkDiffer{differ: differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: v.run}, policies: variant == "policies"}
				d.newSchema()
				for _, e := range readCorpus(t, path) {
					if d.run = v.run; !v.only(e) {
						d.run = (*session).simple
					}
					if !d.compare(e) {
						return
					}
				}
			})
		}
	}
}

// serversWithClerk starts a plain server and a cluster that have the role clerk, and returns the owner's DSNs.
func serversWithClerk(t *testing.T) (plainDSN, proxyDSN string) {
	t.Helper()
	needCluster(t)
	plain, err := harness.StartPlain(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := plain.Stop(); err != nil {
			t.Error(err)
		}
	})
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: shardCount, Args: []string{"--servers", "1"}})
	databases := []string{plain.DSN()}
	for _, shard := range c.Shards {
		databases = append(databases, shard.Primary().DSN)
	}
	for i, database := range databases {
		dsn, err := url.Parse(database)
		if err != nil {
			t.Fatal(err)
		}
		dsn.User = url.User(postgres.Superuser)
		super := connect(t, dsn.String())
		super.must(t, "ALTER SCHEMA public OWNER TO app") // on PostgreSQL 14 it belongs to the superuser
		if i < 2 {                                        // all shards are on one server
			super.mustf(t, "CREATE ROLE %[1]s; GRANT %[1]s TO app", clerk)
		}
	}
	return plain.DSN(), c.DSN()
}

// clerkDiffer is a differ that changes the role between the entries.
type clerkDiffer struct {
	differ
	policies bool
	role     string // of both sessions; "": not known
}

var (
	// ofOwner finds the statements that need the owner. DO may have DDL.
	ofOwner = regexp.MustCompile(`(^|;)\s*(create|alter|drop|truncate|comment|grant|revoke|refresh|vacuum|analyze|reindex|cluster|do)\b|` +
		`^\s*(select|with)\b[^;]*\binto\s+\S+\s+from\b|\bsetval\b`)
	// ofAnyRole finds those before which the role must stay: SET ROLE would be a statement too many there.
	ofAnyRole   = regexp.MustCompile(`^\s*(begin|start|commit|end|rollback|abort|savepoint|release|set|reset|show|discard)\b[^;]*;?\s*$`)
	temporary   = regexp.MustCompile(`^\s*create\s+(or replace\s+)?(local\s+)?temp`)
	changesRole = regexp.MustCompile(`\b(rollback|abort|commit|end|discard|role|authorization)\b`)
	newSchema   = regexp.MustCompile(`^\s*create schema (?:if not exists )?(\w+)\s*$`)
)

// newSchema gives both servers an empty schema public: under policies, a file may not get to drop all that it has made.
func (d *clerkDiffer) newSchema() {
	for _, row := range d.ownerAsks(`SELECT 'DROP SCHEMA ' || oid::regnamespace || ' CASCADE' FROM pg_namespace WHERE nspname !~ '^pg_|^information_schema$'`) {
		d.both(row)
	}
	d.both("CREATE SCHEMA public")
	d.grantIn("public")
}

func (d *clerkDiffer) grantIn(schema string) {
	d.both("GRANT USAGE ON SCHEMA " + schema + " TO " + clerk)
	d.both("ALTER DEFAULT PRIVILEGES IN SCHEMA " + schema + " GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO " + clerk)
	d.both("ALTER DEFAULT PRIVILEGES IN SCHEMA " + schema + " GRANT ALL ON SEQUENCES TO " + clerk) // functions need UPDATE
}

func (d *clerkDiffer) both(sql string) {
	d.plain.must(d.t, sql)
	d.proxy.must(d.t, sql)
}

// ownerAsks returns the one column of a query on the plain server.
func (d *clerkDiffer) ownerAsks(sql string) (values []string) {
	for _, line := range d.plain.must(d.t, sql).lines {
		if quoted, ok := strings.CutPrefix(line, "row "); ok {
			value, err := strconv.Unquote(quoted)
			if err != nil {
				d.t.Fatalf("%s: %v", line, err)
			}
			values = append(values, value)
		}
	}
	return values
}

// missingPolicies gives SQL for each table without row security. The policy hides rows where user_id is an integer, unless
// the table has a sequence: an INSERT that fails at one of its rows would leave another gap in the sequence on each server.
const missingPolicies = `SELECT format('ALTER TABLE %s ENABLE ROW LEVEL SECURITY; CREATE POLICY clerk ON %1$s USING (%s) WITH CHECK (true)', c.oid::regclass,
	CASE WHEN EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attname = 'user_id' AND atttypid IN (20, 23))
	AND NOT EXISTS (SELECT FROM pg_depend d JOIN pg_sequence s ON s.seqrelid = d.objid WHERE d.classid = 'pg_class'::regclass AND d.refobjid = c.oid)
	THEN 'user_id IS DISTINCT FROM 5' ELSE 'true' END)
	FROM pg_class c WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND oid >= 16384 AND NOT relrowsecurity AND relname::text ~ '^[ -~]*$'
	AND NOT EXISTS (SELECT FROM pg_policy WHERE polrelid = c.oid AND polname = 'clerk')`

// compare is differ.compare with the role that the entry needs.
func (d *clerkDiffer) compare(e *entry) bool {
	text := topLevel(e.sql)
	role := clerk
	if ofOwner.MatchString(text) && !temporary.MatchString(text) {
		role = "NONE"
	}
	if role != d.role && d.plain.tx != 'E' && !ofAnyRole.MatchString(text) {
		d.both("SET ROLE " + role)
		d.role = role
	}
	failed := d.compareAnswers(e)
	if failed || changesRole.MatchString(text) {
		d.role = ""
	}
	if !d.resume() {
		return false
	}
	if m := newSchema.FindStringSubmatch(text); m != nil && !failed {
		d.grantIn(m[1])
	}
	if d.policies && d.role == "NONE" && d.plain.tx == 'I' && strings.Contains(text, "create") {
		for _, sql := range d.ownerAsks(missingPolicies) {
			d.both(sql)
		}
	}
	return true
}

var referencedKey = regexp.MustCompile(`Key \(.*\) is still`)

// compareAnswers runs an entry on both servers, and reports whether it has failed. A statement that the proxy refuses is left out on the plain server.
func (d *clerkDiffer) compareAnswers(e *entry) (failed bool) {
	got := d.run(d.proxy, e)
	_, failed = got.failed()
	line, refused := got.refusal()
	if !refused {
		want := d.run(d.plain, e).lines
		if line, _ := got.failed(); strings.Contains(line, `detail="Key is still referenced`) { // the proxy may hide a key, but never show more
			for i := range want {
				want[i] = referencedKey.ReplaceAllString(want[i], "Key is still")
			}
		}
		if diff := cmp.Diff(want, got.lines); diff != "" {
			d.report(e, "(-plain +proxy)\n"+diff)
		}
		return failed
	}
	if d.plain.tx == 'I' {
		d.plain.must(d.t, "BEGIN")
		defer d.plain.must(d.t, "ROLLBACK")
	} else {
		defer d.plain.simple(&entry{sql: "SELECT 1/0"})
	}
	if e.expect != "equal" {
		return true
	}
	if own, _ := d.plain.simple(e).failed(); !strings.HasPrefix(own, "error ERROR 0A000 ") {
		d.checkRefusal(e, line)
		if !furtherRefusals.MatchString(line) {
			d.report(e, "is refused to the clerk only: "+line)
		}
	}
	return true
}
