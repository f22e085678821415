package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shardproxy/admin/form"
	"shardproxy/wire"
)

// Process is the process that the console runs in.
type Process interface {
	Settings() []Setting // the keys in force, in the order of the configuration file
	// Set changes one key until the next Reload.
	Set(key, value string) error
	// Reload reads the configuration file again, and applies what can change while the process runs. It returns three
	// lists. changed has the keys that were applied. restart has the changed keys that need a restart. kept has the
	// roles whose new password no shard accepts, so that the old one stays in force. After an error, nothing has
	// changed.
	Reload() (changed, restart, kept []string, err error)
	Shutdown(how Shutdown) // begins to end the process
}

// Setting is one key of the configuration file.
type Setting struct {
	Key, Value, Default string
	Live                bool // Reload can apply a change of the key
}

// The errors of Process.Set. Any other error says why the value cannot be used.
var (
	ErrUnknownKey = errors.New("unrecognized configuration parameter")
	ErrFixedKey   = errors.New("it cannot be changed while the proxy runs")
	ErrListKey    = errors.New("it is a list or a secret, and can only be changed in the file")
)

const (
	codeConfigFile    = "F0000" // config_file_error
	codeCannotChange  = "55P02" // cant_change_runtime_param
	problemsMax       = 20      // most problems of a file that one error lists
	setForm           = "SET key = value"
	helpSet           = "change a key of the configuration until the next RELOAD; SHOW CONFIG lists them"
	helpReload        = "read the configuration file again; a notice names what needs a restart"
	helpShowConfig    = "the configuration that is in force; what is changeable, RELOAD changes, and SET for one key"
	columnsShowConfig = "key value default changeable"
)

// settings returns the verbs for the configuration.
func settings() []verb {
	return []verb{
		operation("RELOAD", "", helpReload, func(*arguments) action { return reload }),
		{name: new(form.Set).Name(), args: strings.TrimPrefix(setForm, "SET "), help: helpSet, role: RoleAdmin, alone: true, mine: setsKey, act: readSet},
	}
}

func (c *Console) showConfig() [][]any {
	var rows [][]any
	for _, s := range c.cfg.Process.Settings() {
		rows = append(rows, []any{s.Key, s.Value, s.Default, yesNo(s.Live)})
	}
	return rows
}

// reload runs RELOAD.
func reload(_ context.Context, s *session) outcome {
	changed, restart, kept, err := s.console.cfg.Process.Reload()
	if err != nil {
		return s.done("RELOAD", fileError(err))
	}
	o := s.done("RELOAD", nil)
	if len(changed) > 0 {
		o.notices = append(o.notices, &wire.Error{
			Severity: wire.SeverityNotice, Code: "00000", Message: "changed: " + strings.Join(changed, ", "),
		})
	}
	if len(restart) > 0 {
		o.notices = append(o.notices, warning(codeWarning, "changed in the file, but not in force before a restart: "+strings.Join(restart, ", ")))
	}
	if len(kept) > 0 {
		o.notices = append(o.notices,
			warning(codeWarning, "no shard takes the new password of these roles, so the former stays in force: "+strings.Join(kept, ", ")).
				WithHint("Change it on the shards first, then RELOAD."))
	}
	return o
}

// fileError returns the error for a configuration file that cannot be used. err joins one error per problem.
func fileError(err error) *wire.Error {
	problems := strings.Split(err.Error(), "\n")
	e := wire.Errorf(codeConfigFile, "the configuration file cannot be used: %s", problems[0])
	if n := len(problems) - 1; n > 0 {
		e.Detail = strings.Join(problems[1:min(len(problems), problemsMax)], "\n")
	}
	return e.WithHint("Nothing was changed. shardproxy check --config FILE lists what is wrong.")
}

// setsKey reports whether a SET is for the configuration, and not one of those that drivers send. A key of the
// configuration begins with the name of its section.
func setsKey(c *Console, tokens []token, n int) bool {
	if len(tokens) < n+2 || !tokens[n].bare || !tokens[n+1].is(".") || c.cfg.Process == nil {
		return false
	}
	return slices.ContainsFunc(c.cfg.Process.Settings(), func(s Setting) bool {
		return strings.HasPrefix(s.Key, tokens[n].text+".")
	})
}

func readSet(a *arguments) (action, *wire.Error) {
	c := take[form.Set](a)
	return func(_ context.Context, s *session) outcome {
		err := setError(c.Key, s.console.cfg.Process.Set(c.Key, c.Value))
		return s.done(fmt.Sprintf("SET %s = %s", c.Key, c.Value), err)
	}, a.err
}

func setError(key string, err error) *wire.Error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, ErrUnknownKey):
		return wire.Errorf(wire.CodeUndefinedObject, "%v \"%s\"", ErrUnknownKey, key).WithHint("SHOW CONFIG lists them.")
	case errors.Is(err, ErrFixedKey):
		return wire.Errorf(codeCannotChange, "parameter \"%s\" cannot be changed without restarting the proxy", key)
	case errors.Is(err, ErrListKey):
		return wire.Errorf(codeCannotChange, "parameter \"%s\" cannot be SET: %v", key, ErrListKey).
			WithHint("Change the file, then RELOAD.")
	}
	return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": %v", key, err)
}
