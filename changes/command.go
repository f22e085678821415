package changes

import (
	"cmp"
	"regexp"
	"strings"

	"shardproxy/wire"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// The commands of the replication protocol that the proxy answers itself. PostgreSQL takes them in upper case only.
const (
	identifySystem = "IDENTIFY_SYSTEM"
	createSlot     = "CREATE_REPLICATION_SLOT"
	alterSlot      = "ALTER_REPLICATION_SLOT"
	dropSlot       = "DROP_REPLICATION_SLOT"
	startSlot      = "START_REPLICATION"
)

// command is a parsed command of the replication protocol.
type command struct {
	verb      string
	slot      string
	temporary bool
	wait      bool
	snapshot  replication.Snapshot
	from      wal.LSN
	options   map[string]string // an option without a value has "true"
}

var (
	commandWord = regexp.MustCompile(`"(?:[^"]|"")*"|'(?:[^']|'')*'|[^\s(),;'"]+|\S`)
	commandVerb = regexp.MustCompile(`^\s*(IDENTIFY_SYSTEM|(?:CREATE|ALTER|DROP)_REPLICATION_SLOT|START_REPLICATION|BASE_BACKUP|UPLOAD_MANIFEST)\b`)
	slotName    = regexp.MustCompile(`^[a-z0-9_]+$`)
)

// words is the rest of a command.
type words []string

func (w *words) next() (word string) {
	if len(*w) > 0 {
		word, *w = (*w)[0], (*w)[1:]
	}
	return word
}

func (w *words) take(word string) bool {
	return len(*w) > 0 && (*w)[0] == word && w.next() != ""
}

// name takes an identifier or a string.
func (w *words) name() string {
	word := w.next()
	if len(word) < 2 || word[0] != '"' && word[0] != '\'' {
		return strings.ToLower(word)
	}
	return strings.ReplaceAll(word[1:len(word)-1], word[:1]+word[:1], word[:1])
}

// options takes a list in parentheses, if there is one. It returns nil if the list has no end.
func (w *words) options() map[string]string {
	found := make(map[string]string)
	if !w.take("(") {
		return found
	}
	for len(*w) > 0 {
		name, value := w.name(), "true"
		if len(*w) > 0 && (*w)[0] != "," && (*w)[0] != ")" {
			value = w.name()
		}
		if found[name] = value; w.take(")") {
			return found
		}
		if !w.take(",") {
			break
		}
	}
	return nil
}

func isOn(option string) bool {
	switch strings.ToLower(option) {
	case "true", "on", "1":
		return true
	}
	return false
}

// parseCommand returns nil for SQL, and for commands that a shard answers.
func parseCommand(sql string) (*command, error) {
	if !commandVerb.MatchString(sql) {
		return nil, nil
	}
	w := words(commandWord.FindAllString(sql, -1))
	c := &command{verb: w.next(), options: map[string]string{}}
	var err error
	switch c.verb {
	case identifySystem:
	case createSlot:
		err = c.parseCreate(&w)
	case alterSlot:
		c.slot, c.options = w.name(), w.options()
	case dropSlot:
		c.slot, c.wait = w.name(), w.take("WAIT")
	case startSlot:
		if w.take("SLOT") {
			c.slot = w.name()
		}
		if !w.take("LOGICAL") {
			return nil, errPhysical()
		}
		if c.from, err = wal.ParseLSN(w.next()); err != nil {
			return nil, wire.Errorf(wire.CodeSyntaxError, "syntax error in %s: %v", c.verb, err)
		}
		c.options = w.options()
	default:
		err = errPhysical()
	}
	switch w.take(";"); {
	case err != nil:
		return nil, err
	case len(w) > 0 || c.options == nil:
		return nil, wire.Errorf(wire.CodeSyntaxError, "syntax error in %s", c.verb)
	case c.verb == identifySystem:
		return c, nil
	}
	if err := checkSlotName(c.slot); err != nil {
		return nil, err
	}
	return c, nil
}

func checkSlotName(name string) error {
	switch {
	case !slotName.MatchString(name):
		return wire.Errorf("42602", "replication slot name \"%s\" is not valid", name).
			WithHint("Replication slot names may only contain lower case letters, numbers, and the underscore character.")
	case strings.HasPrefix(name, "shardproxy_"):
		return wire.Errorf("42939", "replication slot name \"%s\" is reserved", name).WithHint("Names that begin with shardproxy_ belong to moves.")
	}
	return nil
}

func checkPlugin(plugin string) error {
	if plugin != "pgoutput" {
		return wire.Errorf(wire.CodeFeatureNotSupported, "output plugin \"%s\" is not supported", plugin).WithHint("Use pgoutput.")
	}
	return nil
}

func errPhysical() error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "physical replication is not supported").WithHint("Connect to the shard's server itself.")
}

// parseCreate drops TWO_PHASE. Clients of a proxy prepare no transactions, so a stream has none.
func (c *command) parseCreate(w *words) error {
	c.slot, c.temporary = w.name(), w.take("TEMPORARY")
	if !w.take("LOGICAL") {
		return errPhysical()
	}
	if err := checkPlugin(w.name()); err != nil {
		return err
	}
	c.options = w.options()
	c.snapshot = cmp.Or(replication.Snapshot(c.options["snapshot"]), replication.ExportSnapshot)
	w.take("TWO_PHASE")
	for what, word := range replication.SnapshotKeywords {
		if w.take(word) {
			c.snapshot = what
			break
		}
	}
	w.take("TWO_PHASE")
	if replication.SnapshotKeywords[c.snapshot] == "" {
		return wire.Errorf(wire.CodeInvalidParameterValue, "unrecognized value for %s option \"snapshot\": \"%s\"", createSlot, c.snapshot)
	}
	for name := range c.options {
		if name != "snapshot" && name != "two_phase" && name != "failover" {
			return wire.Errorf(wire.CodeInvalidParameterValue, "unrecognized option: %s", name)
		}
	}
	return nil
}

// createSQL is the command for a shard, whose replication slot has this name.
func (c *command) createSQL(slot string) string {
	return replication.Slot{Name: slot, Snapshot: c.snapshot, Temporary: c.temporary, Failover: isOn(c.options["failover"])}.CreateSQL()
}
