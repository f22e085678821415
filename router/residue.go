package router

import (
	"regexp"
	"slices"
	"strings"

	"shardproxy/topology"
)

// Residue is the session state that the code behind a statement may leave on a backend. The session asks the backend for it afterwards.
// A statement's own SET, and its set_config of a named setting, are no residue: see SessionState.SetConfig.
type Residue struct {
	Settings []string // names of settings that may change; sorted
	Unnamed  bool     // other settings may change, too
	Lasting  bool     // a setting may outlive the transaction
	Objects  bool     // advisory locks of the session, LISTEN, cursors WITH HOLD, prepared statements, temporary objects
}

// With returns the residue of two statements. r may be nil.
func (r *Residue) With(other *Residue) *Residue {
	if r == nil || r == other {
		return other
	}
	names := slices.Concat(r.Settings, other.Settings)
	slices.Sort(names)
	return &Residue{slices.Compact(names), r.Unnamed || other.Unnamed, r.Lasting || other.Lasting, r.Objects || other.Objects}
}

// Sets reports whether any setting may change.
func (r *Residue) Sets() bool { return r.Unnamed || len(r.Settings) > 0 }

// customNamesMax bounds the names that are taken from one text.
const customNamesMax = 100

var customName = regexp.MustCompile(`[A-Za-z_][\w$]*(?:\.[A-Za-z_][\w$]*)+`)

// CustomNames returns all in a text that may be the name of a custom setting, such as app.tenant. PostgreSQL lists these settings nowhere, so the
// session has to ask for each by its name.
func CustomNames(text string) []string {
	const bytesMax = 64 << 10
	names := customName.FindAllString(text[:min(len(text), bytesMax)], customNamesMax)
	for i := range names {
		names[i] = strings.Clone(strings.ToLower(names[i]))
	}
	return names
}

// residueReader finds the Residue in the code that a statement reaches.
type residueReader struct {
	Residue
	custom           []string // possible names of custom settings, from the strings of the code
	locks, unlocks   bool     // advisory locks of the session, in stored code
	listens, defines bool
	reads            bool // current_setting
}

// noteResidue sets t.Residue, or refuses a statement whose code would lock or listen where other sessions do not meet it. chosen says that the client has
// chosen the shard. The result says whether the statement or its code calls current_setting.
func noteResidue(t *Template, schema *topology.Schema, env *Env, sql string, chosen bool) (readsSettings bool) {
	switch t.Kind {
	case Tx, Set, Show, Discard, Prepare, Deallocate, Cursor, Close, Listen, Notify, Export, Explain:
		return false
	}
	var found residueReader
	r := newReach(schema, env, found.read)
	r.statement(sql, t.Traits.Schema)
	onShards := t.Kind == Keyed || t.Kind == Insert || t.Kind == Scatter || t.Kind == Copy
	if (found.locks && !found.unlocks || found.listens) && onShards && !t.Traits.First && !t.Traits.Single && !chosen {
		*t = Template{Kind: Reject, Traits: Traits{Write: t.Traits.Write}, Params: t.Params, Tables: t.Tables, Refusal: Refusal{Reason: &Error{
			Code:    codeNotSupported,
			Message: "a trigger, default or policy would keep an advisory lock or LISTEN on the shard of its row, where other sessions do not meet it",
			Hint:    "Use pg_advisory_xact_lock there, or lock and listen in a statement of its own.",
		}}}
		return false
	}
	r.unnamed(t.Traits.Schema)
	if r.unread || t.Traits.Schema && found.defines {
		found.Unnamed, found.Objects = true, true
	}
	found.Lasting = found.Lasting || found.Unnamed
	for _, set := range t.State.SetConfig {
		if set.Name == "" {
			found.Unnamed, found.Lasting = true, found.Lasting || !set.Local
		}
	}
	if found.Unnamed {
		found.Settings = slices.Concat(found.Settings, found.custom, customReads(schema))
	}
	slices.Sort(found.Settings)
	found.Settings = slices.DeleteFunc(slices.Compact(found.Settings), func(name string) bool { // the session follows these calls one by one
		return !found.Unnamed && slices.ContainsFunc(t.State.SetConfig, func(set SetStmt) bool { return set.Name == name && !set.Unread })
	})
	for i, name := range found.Settings {
		found.Settings[i] = strings.Clone(name)
	}
	if residue := found.Residue; residue.Sets() || residue.Objects {
		t.State.Residue = &residue
	}
	return found.reads
}

func (f *residueReader) read(c *lexed) {
	for i, t := range c.tokens {
		switch word := c.word(i); {
		case t.kind.Literal():
			f.custom = append(f.custom, CustomNames(t.text)...)
		case t.text == "current_setting":
			f.reads = true
		case t.text == "set_config" && !c.top:
			f.setConfig(c, i+2)
		case strings.HasPrefix(t.text, "pg_advisory_lock"), strings.HasPrefix(t.text, "pg_try_advisory_lock"):
			f.Objects, f.locks = true, f.locks || !c.top
		case strings.HasPrefix(t.text, "pg_advisory_unlock"):
			f.unlocks = true
		case c.top:
			f.defines = f.defines || word == "extension" && i == 1
		case word == "hold" && c.word(i-1) == "with", word == "pg_temp",
			(word == "temp" || word == "temporary") && slices.Contains(beforeTemporary, c.word(i-1)):
			f.Objects = true
		case !c.begins(i):
		case word == "set", word == "reset":
			f.set(c, i+1)
		case word == "listen":
			f.Objects, f.listens = true, true
		case word == "prepare", word == "deallocate", word == "discard":
			f.Objects = true
		case word == "do", word == "load":
			f.Unnamed, f.Objects = true, true
		}
	}
}

var beforeTemporary = []string{"create", "replace", "local", "global", "into"}

// setConfig reads a call of set_config whose arguments begin at token i.
func (f *residueReader) setConfig(c *lexed, i int) {
	if i >= len(c.tokens) || !c.tokens[i].kind.Literal() || c.word(i+1) != "," && (c.word(i+1) != "::" || c.word(i+3) != ",") {
		f.Unnamed = true
		return
	}
	f.Settings = append(f.Settings, settingName(c.tokens[i].text))
	for depth := 1; depth > 0 && i < len(c.tokens); i++ {
		switch c.word(i) {
		case "(":
			depth++
		case ")":
			depth--
		}
	}
	f.Lasting = f.Lasting || c.word(i-2) != "true" || c.word(i-3) != ","
}

// set reads SET or RESET, whose further words begin at token i.
func (f *residueReader) set(c *lexed, i int) {
	local := c.word(i) == "local"
	if local || c.word(i) == "session" {
		i++
	}
	name := ""
	for ; i < len(c.tokens) && c.tokens[i].isName(); i += 2 {
		if name += settingName(c.tokens[i].text); c.word(i+1) != "." {
			break
		}
		name += "."
	}
	switch next := c.word(i + 1); {
	case name == "constraints":
	case name == "role", name != "" && name != "all" && (next == "=" || next == "to" || next == ";"):
		f.Settings, f.Lasting = append(f.Settings, name), f.Lasting || !local
	default: // such as TIME ZONE, or the beginning of a text
		f.Unnamed = true
	}
}
