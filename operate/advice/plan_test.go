package advice

import (
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

func TestMain(m *testing.M) { os.Exit(pgtest.Main(m)) }

func TestPropose(t *testing.T) {
	conn := pgtest.Database(t, `
		CREATE TABLE accounts (id int PRIMARY KEY);
		CREATE TABLE sites (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
		CREATE TABLE invoices (id int PRIMARY KEY, payer int NOT NULL REFERENCES accounts);
		CREATE TABLE keys (id int PRIMARY KEY, account_id int NOT NULL REFERENCES accounts);
		CREATE TABLE pages (id int PRIMARY KEY, site_id int NOT NULL REFERENCES sites ON DELETE CASCADE);
		CREATE TABLE edits (id int PRIMARY KEY, account_id int REFERENCES accounts ON DELETE SET NULL, page_id int NOT NULL REFERENCES pages ON DELETE CASCADE);
		CREATE TABLE orphans (id int PRIMARY KEY, site_id int NOT NULL);
		ALTER TABLE orphans ADD FOREIGN KEY (site_id) REFERENCES sites ON DELETE CASCADE NOT VALID;
		CREATE TABLE hits (account_id int, day int) PARTITION BY RANGE (day);
		CREATE TABLE hits_1 PARTITION OF hits DEFAULT;
		CREATE TABLE sessions (sid text PRIMARY KEY, expire date);
		CREATE TABLE river_job (id int PRIMARY KEY);
		CREATE MATERIALIZED VIEW totals AS SELECT count(*) FROM sites`)
	db, err := Read(t.Context(), inspect.Over(conn.PgConn()))
	if err != nil {
		t.Fatal(err)
	}
	table := func(name string) topology.TableName { return topology.TableName{Schema: "public", Name: name} }
	one := func(name string, p topology.Placement) Choice {
		return Choice{Places: map[topology.TableName]topology.Placement{table(name): p}}
	}
	const rest = "--single river_job --key sessions.sid"
	for _, test := range []struct {
		choice Choice
		want   string
	}{
		{
			Choice{}, "--key accounts.id --parent edits.page_id --key hits.account_id --key invoices.payer " +
				"--key keys.account_id --key orphans.site_id --parent pages.site_id " + rest + " --key sites.account_id",
		},
		{
			one("pages", topology.Placement{}), "--key accounts.id --key edits.id --key hits.account_id " +
				"--key invoices.payer --key keys.account_id --key orphans.site_id --reference pages " + rest + " --key sites.account_id",
		},
		{
			Choice{Owner: table("sites")}, "--key accounts.id --parent edits.page_id --key hits.account_id " +
				"--key invoices.payer --key keys.account_id --key orphans.site_id --key pages.site_id " + rest + " --key sites.id",
		},
		{Choice{Owner: table("hits")}, "hits cannot own rows: it must be a table with a primary key of one integer, numeric, text or uuid column"},
		{one("edits", topology.Placement{Key: "account_id"}), "--key edits.account_id: a foreign key resets that column"},
		{one("nothing", topology.Placement{}), "--reference nothing: there is no such table"},
	} {
		var got []string
		if p, err := db.Propose(test.choice); err != nil {
			got = append(got, err.Error())
		} else {
			for _, t := range p.Tables() {
				got = append(got, flag(t.TableName, t.Placement()))
			}
		}
		if diff := cmp.Diff(test.want, strings.Join(got, " ")); diff != "" {
			t.Errorf("Propose(%v) (-want +got):\n%s", test.choice, diff)
		}
	}

	p, err := db.Propose(Choice{})
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"the rows of hits_1 cannot move, because it has no primary key: add one, or ALTER TABLE public.hits_1 REPLICA IDENTITY FULL"}
	if diff := cmp.Diff(want, p.Obstacles()); diff != "" {
		t.Errorf("Obstacles (-want +got):\n%s", diff)
	}
	var out strings.Builder
	if err := p.Write(&out, nil, &Advice{Shards: 4}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"through a proxy:\n  \"public\".\"totals\"", "edits: account_id leads to other shards", "\nALTERNATIVE  ", "\n--owner "} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("the advice without statements lacks %q:\n%s", want, &out)
		}
	}
}
