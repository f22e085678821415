package settings

import (
	"slices"
	"strings"
	"unicode/utf8"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/router/shardkey"
)

// A placeholder is a custom setting that no module has defined. PostgreSQL stores any value for it unchanged. So while a transaction has no shard, the proxy
// answers SET LOCAL and set_config of a placeholder itself, and the setting leaves in one write with the first statement for each shard.
// A name counts as a placeholder after a shard has accepted it from this session, unless cluster.Modules has its prefix.

const (
	acceptedMax  = 32 // names that a session remembers
	postponedMax = 32 // statements of a transaction: a shard must not fill its socket with answers while the proxy still writes
)

// Postponable returns the settings of a SELECT of set_config, one for each column, or nil if a shard has to run the statement.
func (s *Keeper) Postponable(t *router.Template, args *router.Args) (list []backend.Setting) {
	// Above READ COMMITTED the SELECT takes the snapshot of the transaction.
	if !s.mayPostpone(t, args.SQL) || s.params.Modes().Isolation != parameters.ReadCommitted {
		return nil
	}
	for _, call := range t.State.OnlySets.Calls {
		name, named := call.Name.Text(args)
		value, valued := call.Value.Text(args)
		if !named || !valued || !shardkey.IsASCII(name) || !s.isPlaceholder(strings.ToLower(name)) || !s.needsNoConversion(value) {
			return nil
		}
		list = append(list, backend.Setting{Name: name, Value: value})
	}
	return list
}

// Postpone gives the transaction the result of Postponable.
func (s *Keeper) Postpone(list []backend.Setting) {
	s.expected.running = false
	for _, e := range list {
		s.tx.Note(transaction.Logged{
			SQL: setLocalSQL(e), Settings: s.params.Settings, Sets: backend.Setting{Name: strings.ToLower(e.Name), Value: e.Value},
			Postponed: true, Arguments: lane.BindTexts(e.Name, e.Value),
		})
	}
}

func (s *Keeper) mayPostpone(t *router.Template, sql string) bool {
	return t.State.OnlySets != nil && s.tx.Status() == 'T' && len(s.branches.All) == 0 && s.tx.Sequence < postponedMax && s.needsNoConversion(sql)
}

func (s *Keeper) isPlaceholder(name string) bool {
	modules := s.params.Defaults.Modules.Load()
	return slices.Contains(s.params.Accepted, name) && modules.IsCurrent(s.schemaVersion()) && modules.IsPlaceholder(name)
}

// needsNoConversion reports whether a server takes a text from the client as it is.
func (s *Keeper) needsNoConversion(text string) bool {
	return !strings.Contains(text, "\x00") &&
		(shardkey.IsASCII(text) || s.params.ClientEncoding() == "UTF8" && s.params.Defaults.Params["server_encoding"] == "UTF8" && utf8.ValidString(text))
}

// noteAccepted notes that a shard has given a setting a local value.
func (s *Keeper) noteAccepted(name string) {
	if !strings.Contains(name, ".") || strings.HasPrefix(name, "shardproxy.") {
		return
	}
	s.wantsModules = true
	if len(s.params.Accepted) < acceptedMax && !slices.Contains(s.params.Accepted, name) {
		s.params.Accepted = append(s.params.Accepted, strings.Clone(name))
	}
}

// learnModules renews cluster.Modules for all sessions of the role. It runs after a transaction, where its query takes no snapshot of the client's.
func (s *Keeper) learnModules() {
	s.wantsModules = false
	known, schema := &s.params.Defaults.Modules, s.schemaVersion()
	i := slices.IndexFunc(s.branches.All, func(b *branch.Branch) bool { return b.IsIdle() && !b.Pinned })
	if i < 0 || known.Load().IsCurrent(schema) {
		return
	}
	rows, err := s.branches.All[i].Run(cluster.ModulesSQL)
	if err != nil { // shards go on running all settings
		rows = nil
	}
	known.Store(cluster.NewModules(rows, schema))
}

func (s *Keeper) schemaVersion() uint64 { return s.client.Cluster.Snapshot().Schema.Version }
