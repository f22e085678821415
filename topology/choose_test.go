package topology

import (
	"slices"
	"strings"
	"testing"
)

// describe reads lines such as "tasks: id! title:text project_id!>projects+cascade". "!" is NOT NULL, ">" a foreign
// key, and a first column id is the primary key.
func describe(text string) map[uint32]*Relation {
	relations, oids := make(map[uint32]*Relation), make(map[string]uint32)
	lines := strings.Split(text, ";")
	for i, line := range lines {
		name, _, _ := strings.Cut(strings.TrimSpace(line), ":")
		oids[name] = uint32(i + 1)
	}
	for _, line := range lines {
		name, columns, _ := strings.Cut(strings.TrimSpace(line), ":")
		r := &Relation{Table: Table{TableName: TableName{"public", name}, Key: -1, Fenced: true}}
		for field := range strings.FieldsSeq(columns) {
			field, option, _ := strings.Cut(field, "+")
			field, parent, refers := strings.Cut(field, ">")
			field, isText := strings.CutSuffix(field, ":text")
			c := Column{Name: strings.TrimSuffix(field, "!"), Type: oidInt8, NotNull: strings.HasSuffix(field, "!") || field == "id"}
			if isText {
				c.Type = oidText
			}
			if c.Name == "id" || option == "primary" {
				r.Primary = append(r.Primary, c.Name)
			}
			if option == "unique" {
				r.Uniques = append(r.Uniques, Unique{Name: c.Name, Columns: []string{c.Name}})
			}
			if refers {
				r.ForeignKeys = append(r.ForeignKeys, ForeignKey{
					Name: c.Name, Parent: oids[parent], Columns: []string{c.Name}, To: []string{"id"},
					Cascades: option == "cascade", Resets: option == "null", Deferrable: option == "deferred", Late: option == "deferred",
				})
			}
			r.Columns = append(r.Columns, c)
		}
		relations[oids[name]] = r
	}
	return relations
}

// chosen grants all wishes of a schema, and lists the shard keys. "^" stands before the column of a child table.
func chosen(t *testing.T, text string, byOwners bool) string {
	t.Helper()
	relations := describe(text)
	for range 10 {
		s := NewSchema(Description{Relations: relations, Mode: ModeFull, Levels: Levels{ByOwners: byOwners}}, DefaultKeyRules())
		var keys []string
		settled := true
		for oid := range uint32(len(relations)) {
			r := relations[oid+1]
			table := s.Tables[r.TableName]
			keys = append(keys, map[bool]string{true: "^"}[table.Settled]+table.KeyColumn())
			if !s.Open(table) {
				continue
			}
			if p := s.Chooser().Choose(table); p != table.Placement() {
				r.PlacementComment, settled = s.SuggestedComment(table, p), false
				if p.Parent != "" {
					r.ForeignKeys[slices.IndexFunc(r.ForeignKeys, func(f ForeignKey) bool { return f.Name == p.Parent })].Colocation = true
				}
			}
		}
		if settled {
			return strings.Join(keys, ",")
		}
	}
	t.Fatalf("the placements of %q do not settle", text)
	return ""
}

func TestChoose(t *testing.T) {
	for _, test := range []struct{ name, schema, want string }{
		{"names of users", `user: id; User: id; accounts: id; auth_user: id email:text group_id; shop_customuser: id`, "id,id,id,id,id"},
		{"a link table is no table of users", `teams: id; team_users: id team_id!`, ","},
		{
			"an owner of any name and action", `user: id; a: id boss!>user; b: id boss!>user+deferred; c: id boss!>user+cascade; d: id x y z boss>user+cascade`,
			"id,boss,boss,^boss,boss",
		},
		{"an assignee comes and goes", `user: id; tickets: id assignee_id>user; posts: id author_id>user`, "id,id,author_id"},
		{"SET NULL leaves the own key", `user: id; posts: id author_id>user+null`, "id,id"},
		{
			"Django", `auth_user: id; p: id lead_id!>auth_user+deferred; t: id a b assignee_id>auth_user+deferred p_id!>p+deferred; ` +
				`c: id author_id!>auth_user+deferred t_id!>t+deferred`,
			"id,lead_id,p_id,t_id",
		},
		{"a child table needs CASCADE", `boards: id user_id!; cards: id board_id!>boards; pins: id board_id!>boards+cascade`, "user_id,board_id,^board_id"},
		{
			"or its parent in the primary key", `user: id; boards: id user_id!; tags: board_id!>boards+primary; settings: boss!>user+primary`,
			"id,user_id,^board_id,boss",
		},
		{
			"names without foreign keys",
			`user: id; repository: id owner_id; issue: id repo_id poster_id; issue_label: id label_id issue_id; label: id repo_id; Post: id authorId!`,
			"id,owner_id,repo_id,issue_id,repo_id,authorId",
		},
		{"a name of another type", `user: id; notes: id owner_id!:text`, "id,"},
		{"a table goes before a role", `user: id; authors: id; books: id author_id!`, "id,,"},
		{"the owner goes before a parent", `accounts: id; statuses: id account_id!; favourites: id status_id! account_id!`, "id,account_id,account_id"},
		{"the key of the parent keeps both together", `sites: id user_id!; visits: id site_id!; hits: id visit_id! site_id!`, "user_id,site_id,site_id"},
		{"who edited is no owner", `user: id; settings: id a b updated_by>user`, "id,"},
		{"an optional image is no owner", `images: id user_id!; products: id a b image_id>images`, "user_id,"},
		{"lists own nothing", `countries: id; a: id country_id!>countries; b: id country_id!>countries; c: id country_id!>countries`, ",,,"},
		{"the table to which most refer", `members: id; shops: id; a: id m!>members s!>shops; b: id m!>members; c: id m!>members`, "id,,m,m,m"},
		{"two suffice for people", `members: id email:text; a: id m!>members; b: id m!>members`, "id,m,m"},
		{
			"logs and counters", `products: id; audit_logs: id; analytics_record: id product_id!>products+unique; ` +
				`price_history: id product_id!>products; catalog: id; log_levels: id`,
			",id,product_id,id,,",
		},
		{"the history of migrations", `flyway_schema_history: id; __EFMigrationsHistory: id`, ","},
		{"not beside users", `users: id; items: id; a: id i!>items; b: id i!>items; c: id i!>items`, "id,,,,"},
		{
			"tenants", `organizations: id; a: id organization_id!; b: id a_id!>a tenant_id!; c: id organization_id! user_id!; d: id organization_id! user_id`,
			"id,organization_id,tenant_id,user_id,organization_id",
		},
		{
			"an account goes before an optional user", `users: id; accounts: id; a: id account_id! user_id; b: id account_id! user_id!`,
			"id,id,account_id,user_id",
		},
		{"members share a site", `users: id; sites: id; site_memberships: id site_id! user_id!; goals: id site_id!`, "id,id,user_id,site_id"},
		{"roles have no rows of their own", `users: id; roles: id; role_members: id role_id! user_id!`, "id,,user_id"},
		{
			"the staff of a supplier does not own its stock", `users: id; partners: id; partner_users: id partner_id! user_id!; stock: id partner_id!`,
			"id,,user_id,",
		},
		{
			"a list holds its tasks",
			`users: id; lists: id; tasks: id title:text x created_by_id>users list_id>lists; tags: id; list_tags: id list_id! tag_id!`, "id,,list_id,,",
		},
		{
			"a polymorphic reference", `users: id; taggings: id taggable_type:text taggable_id; notes: id item_type:text item_id! author_id`,
			"id,taggable_id,author_id",
		},
		{"a kind of owner", `users: id; applications: id owner_id; tokens: id application_id resource_owner_id`, "id,owner_id,resource_owner_id"},
		{"users of one tenant", `users: id tenant_id!; notes: id user_id! tenant_id!`, "id,tenant_id"},
		{"a tenant in the primary key", `users: id tenant_id!+primary; notes: id user_id! org_id!+primary`, "tenant_id,org_id"},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := chosen(t, test.schema, true); got != test.want {
				t.Errorf("the shard keys of %q = %q, want %q", test.schema, got, test.want)
			}
		})
	}
}

func TestChooseByRulesAlone(t *testing.T) {
	const schema = `user: id; a: id owner_id!>user+cascade tenant_id!; boards: id user_id!; cards: id board_id!>boards; pins: id board_id!>boards+cascade`
	if got, want := chosen(t, schema, false), ",,user_id,,^board_id"; got != want {
		t.Errorf("the shard keys of %q = %q, want %q", schema, got, want)
	}
}

func TestLevelsKeepByOwners(t *testing.T) {
	for _, want := range []Levels{{Needed: 3, Installed: 3, ByOwners: true}, {Needed: 3, Installed: 2}} {
		if got := ParseLevels(want.Comment()); got != want {
			t.Errorf("ParseLevels(%q) = %v, want %v", want.Comment(), got, want)
		}
	}
}
