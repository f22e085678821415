package parameters

import (
	"context"
	"maps"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// ReadSetting says whether replicas may answer: see topology.ReadMode.
const ReadSetting = "shardproxy.read"

// SnapshotSetting says whether a read over several shards takes a cut ("exact"), or each shard its own snapshot ("shard").
const SnapshotSetting = "shardproxy.snapshot"

// CheckSnapshotSetting returns an error for a value that SnapshotSetting cannot have.
func CheckSnapshotSetting(value string) *wire.Error {
	if value == "exact" || value == "shard" {
		return nil
	}
	return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": \"%s\"", SnapshotSetting, value).
		WithHint("Available values: exact, shard.")
}

// FromStartup gives the run-time parameters of a startup message: those that it names, and those in "options". The
// proxy's own parameter shardproxy.read is returned separately.
func FromStartup(params map[string]string) (settings *backend.Settings, read topology.ReadMode, err error) {
	settings = backend.NoSettings
	words := splitOptions(params["options"])
	for i := 0; i < len(words); i++ {
		var assignment string
		switch w := words[i]; {
		case w == "-c" && i+1 < len(words):
			i++
			assignment = words[i]
		case strings.HasPrefix(w, "-c"):
			assignment = w[2:]
		case strings.HasPrefix(w, "--"):
			assignment = w[2:]
		default:
			return nil, read, wire.Fatalf(wire.CodeInvalidParameterValue, "invalid command-line argument for server process: %s", w).
				WithHint("Only -c name=value and --name=value can be given.")
		}
		name, value, ok := strings.Cut(assignment, "=")
		if !ok {
			return nil, read, wire.Fatalf(wire.CodeSyntaxError, "-c %s requires a value", assignment)
		}
		settings = settings.With(strings.ToLower(strings.ReplaceAll(name, "-", "_")), value)
	}
	for _, name := range slices.Sorted(maps.Keys(params)) { // these override the same names in "options"
		switch name {
		case "user", "database", "replication", "options":
			continue
		}
		settings = settings.With(strings.ToLower(name), params[name])
	}
	if mode, ok := settings.Get(ReadSetting); ok {
		settings = settings.Without(ReadSetting)
		if read, err = topology.ParseReadMode(mode); err != nil {
			return nil, read, wire.Fatalf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": %v", ReadSetting, err)
		}
	}
	for _, e := range settings.All() {
		if e.Name == SnapshotSetting {
			if invalid := CheckSnapshotSetting(e.Value); invalid != nil {
				return nil, read, wire.Fatalf(invalid.Code, "%s", invalid.Message).WithHint("%s", invalid.Hint)
			}
		} else if strings.HasPrefix(e.Name, "shardproxy.") {
			return nil, read, wire.Fatalf(wire.CodeInsufficientPrivilege, "permission denied to set parameter \"%s\"", e.Name).
				WithHint("SET shardproxy.key and SET shardproxy.shard bind the session to a shard.")
		}
		if refused := router.SkipsTriggers(e.Name, e.Value); refused != nil {
			return nil, read, wire.Fatalf(refused.Code, "%s", refused.Message).WithHint("%s", refused.Hint)
		}
	}
	return settings, read, nil
}

// StartWith makes the settings of the startup message the session's own, and reports them to the client. check gets settings that are new to the proxy.
func (s *Parameters) StartWith(ctx context.Context, base *backend.Settings, check func(context.Context, *backend.Settings) (*cluster.Login, error)) error {
	s.Base, s.Defaults = backend.NoSettings, s.cluster.Origins.Of(ctx, s.cluster.Snapshot(), s.client.User.ServerUser, s.cluster.Defaults.Load())
	s.Apply(backend.NoSettings)
	name, named := base.Get("application_name")
	checked := base.Without("application_name") // every value is valid, and many clients have their own
	l, err := s.Defaults.Logins.Of(checked, func() (*cluster.Login, error) { return check(ctx, checked) })
	if err != nil {
		return err
	}
	if named {
		name = cleanASCII(name)
	}
	s.reported, s.application = l.Reports, name
	s.Base = l.WithName(name)
	s.Apply(s.Base)
	for _, name := range Reportable {
		if value, ok := s.lastReported(name); ok {
			s.out.SetAppended(wire.AppendParameterStatus(s.out.Append(), name, value))
		}
	}
	return nil
}

// splitOptions splits "options" into words as PostgreSQL does: at white space, where a backslash makes the next byte
// part of a word.
func splitOptions(s string) []string {
	var words []string
	var word []byte
	in := false
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '\\' && i+1 < len(s):
			i++
			word, in = append(word, s[i]), true
		case c == ' ' || c == '\t' || c == '\n' || c == '\r':
			if in {
				words = append(words, string(word))
				word, in = word[:0], false
			}
		default:
			word, in = append(word, c), true
		}
	}
	if in {
		words = append(words, string(word))
	}
	return words
}

// cleanASCII does to application_name what PostgreSQL does.
func cleanASCII(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c < 32 || c > 126 {
			b[i] = '?'
		}
	}
	return string(b)
}
