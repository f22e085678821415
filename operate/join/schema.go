package join

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/fingerprint"
)

// differencesNamed is how many differences between the schemas the error names.
const differencesNamed = 3

// makeSchema gives the new shard its fence and the schema of the other shard. The fence comes first, because the dump has the fence's triggers, but not the
// functions that they call: each shard has its own.
func (a *addition) makeSchema(ctx context.Context) error {
	relations, fenced, err := a.found(ctx)
	if err != nil {
		return err
	}
	differences, err := a.differences(ctx, nil)
	switch {
	case err != nil:
		return err
	case len(differences) > 0 && len(relations) > 0 && !fenced:
		return refuse(notInState, "A new shard begins as an empty database: createdb.",
			"the database of shard %s is not empty: it has %s", a.shard.Name, some(relations))
	case len(differences) > 0 && len(relations) > 0:
		return a.otherSchema(differences)
	}
	owns := fence.State{Shard: a.shard.Name, Epoch: a.Keeper.Snapshot().Epoch, PlacesNull: true}
	if err := fence.Install(ctx, a.new.query, owns, nil); err != nil {
		return failed("the new shard cannot be fenced", err)
	}
	if err := unlessBusy(ctx, func() error { return fence.RaiseLevels(ctx, a.new.query, a.schema.Levels) }); err != nil {
		return failed("the new shard cannot get the feature level of the cluster", err)
	}
	if err := fence.CopySecret(ctx, a.old.query, a.new.query); err != nil {
		return failed("the new shard cannot get the secret of the cluster", err)
	}
	if len(differences) > 0 {
		if err := a.restore(ctx); err != nil {
			return err
		}
		if err := a.sameSchema(ctx); err != nil {
			return err
		}
	}
	if _, err := a.new.query(ctx, topology.DisableNotifyingSQL); err != nil {
		return failed("event triggers that notify cannot be disabled on the new shard", err)
	}
	a.note("it has the schema of shard %s", a.old.name)
	if err := fence.Install(ctx, a.new.query, owns, fence.Tables(a.schema)); err != nil {
		return failed("the new shard cannot be fenced", err)
	}
	return nil
}

// restore pipes pg_dump of the other shard into psql on the new one. It is one transaction: the new shard gets the whole schema or nothing.
func (a *addition) restore(ctx context.Context) error {
	dir, err := a.Tools(a.major)
	if err != nil {
		return refuse(undefined, fmt.Sprintf("Install postgresql-client of version %d or newer there. "+
			"Or restore pg_dump --schema-only --exclude-schema=shardproxy of %s by hand, and repeat this.", a.major, a.old.name),
			"pg_dump and psql cannot be run by the proxy: %v", err)
	}
	args := []string{"--exclude-schema=shardproxy"}
	for _, name := range a.schema.Unshared() {
		args = append(args, "--exclude-table="+name.SQL())
	}
	theirs, err := a.old.column(ctx, `SELECT format('--exclude-table=%I.%I', n.nspname, c.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relkind = 'S' AND `+a.ofUnsharedSQL())
	if err != nil {
		return failed("the sequences cannot be listed", err)
	}
	sql, err := a.dump(ctx, dir, append(args, theirs...)...)
	if err != nil {
		return err
	}
	if catalogGrants.Match(sql) {
		a.note("shard %s has grants in pg_catalog: repeat them on the new shard, unless the service user is a superuser there", a.old.name)
		sql = catalogGrants.ReplaceAll(sql, []byte(ifAllowed))
	}
	var said bytes.Buffer
	psql := a.tool(ctx, dir, a.new.node, "psql", "--no-psqlrc", "--quiet", "--single-transaction", "--output="+os.DevNull, "--set=ON_ERROR_STOP=1",
		"--set=VERBOSITY=verbose")
	psql.Stdin, psql.Stderr = bytes.NewReader(extensionComment.ReplaceAll(sql, nil)), &said
	if err := psql.Run(); err != nil {
		return toolFailed("the schema of "+a.old.name+" cannot be made on shard "+a.shard.Name, err, said.String())
	}
	return nil
}

// unsharedSQL is an array of the tables that only the first shard has.
func (a *addition) unsharedSQL() string {
	var list []string
	for _, name := range a.schema.Unshared() {
		list = append(list, "to_regclass("+topology.Literal(name.SQL())+")")
	}
	return "ARRAY[" + strings.Join(list, ", ") + "]::oid[]"
}

// ofUnsharedSQL is the condition that a relation c belongs to such a table.
func (a *addition) ofUnsharedSQL() string {
	return "c.oid IN (SELECT objid FROM pg_depend WHERE classid = 'pg_class'::regclass AND refclassid = classid AND refobjid = ANY (" + a.unsharedSQL() + "))"
}

// dump returns a part of the other shard's schema, by the pg_dump in dir.
func (a *addition) dump(ctx context.Context, dir string, part ...string) ([]byte, error) {
	cmd := a.tool(ctx, dir, a.old.node,
		"pg_dump", append(part, "--schema-only", "--no-publications", "--no-subscriptions", "--no-tablespaces", "--lock-wait-timeout=10s")...)
	var said bytes.Buffer
	cmd.Stderr = &said
	sql, err := cmd.Output()
	if err != nil {
		return nil, toolFailed("pg_dump of shard "+a.old.name, err, said.String())
	}
	if a.major < 17 { // pg_dump 17 and newer sets a parameter that older servers do not know
		sql = bytes.Replace(sql, []byte("\nSET transaction_timeout = 0;\n"), []byte("\n"), 1)
	}
	return sql, nil
}

// catalogGrants matches the grants on one of PostgreSQL's own objects in a dump, such as pg_create_restore_point. Only a superuser may repeat them.
var catalogGrants = regexp.MustCompile(`(?m)^-- Name: .*; Type: ACL; Schema: pg_catalog;.*\n--\n\n((?:GRANT .*;\n)+)`)

const ifAllowed = "DO $$grants$$ BEGIN ${1} EXCEPTION WHEN insufficient_privilege THEN END $$grants$$;\n"

// extensionComment matches the comment on an extension in a dump. CREATE EXTENSION makes the same one, and only the extension's owner may repeat it.
var extensionComment = regexp.MustCompile(`(?m)^-- Name: EXTENSION .*; Type: COMMENT;.*\n--\n\nCOMMENT ON EXTENSION .* IS '(?:[^']|'')*';$`)

// tool returns the command for one of PostgreSQL's programs. The environment says how to connect, because other users can see a command line.
func (a *addition) tool(ctx context.Context, dir string, node topology.Node, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(dir, name), append(args, "--no-password")...)
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "PG") && !strings.HasPrefix(kv, "LC_") && !strings.HasPrefix(kv, "LANG") {
			cmd.Env = append(cmd.Env, kv)
		}
	}
	cmd.Env = append(append(cmd.Env, "LC_ALL=C", "PGCLIENTENCODING=UTF8", "PGOPTIONS=-c statement_timeout=0"), a.Environment(node)...)
	return cmd
}

var serverError = regexp.MustCompile(`ERROR:\s+([0-9A-Z]{5}): (.*)`)

func toolFailed(what string, err error, said string) error {
	code, message := notInState, strings.Join(strings.Fields(said), " ")
	if m := serverError.FindStringSubmatch(said); m != nil {
		code, message = m[1], m[2]
	}
	hint := "Nothing of it was made. Repeat the command once that is mended."
	if code == noPrivilege {
		hint = "The service user must be a superuser on the new server, or have what it needs to make the objects and give them to their owners. " +
			"An extension or event trigger that only a superuser may make can be made there before. " + hint
	}
	return refuse(code, hint, "%s: %s", what, cmp.Or(message, err.Error()))
}

// sameSchema returns an error if the schemas differ in a way that makes statements do something else on the new shard.
func (a *addition) sameSchema(ctx context.Context) error {
	differences, err := a.differences(ctx, nil)
	if err != nil || len(differences) == 0 {
		return err
	}
	return a.otherSchema(differences)
}

func (a *addition) otherSchema(differences []string) error {
	return refuse(notInState, "If the schema was changed meanwhile, or an earlier attempt was long ago: make the database anew, empty, and repeat this.",
		"the schema of the new shard is not that of %s: %s", a.old.name, some(differences))
}

// differences lists the differences between the two schemas that matter. ignored may be nil.
func (a *addition) differences(ctx context.Context, ignored func(fingerprint.Difference) bool) (list []string, err error) {
	var found [2]*fingerprint.Fingerprint
	for i, s := range []*session{a.old, a.new} {
		if found[i], err = fingerprint.Read(ctx, s.query, s.name); err != nil {
			return nil, failed("the schemas cannot be compared", err)
		}
	}
	for _, d := range fingerprint.Differences(found[0], found[1]) {
		if !d.Lesser() && (ignored == nil || !ignored(d)) {
			list = append(list, d.String())
		}
	}
	return list, nil
}

func some(list []string) string {
	text := strings.Join(list[:min(len(list), differencesNamed)], "; ")
	if more := len(list) - differencesNamed; more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return text
}
