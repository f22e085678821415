package config

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"shardproxy/internal/textfile"
)

// FileError is a problem in a line of a file.
type FileError struct {
	Path         string
	Line, Column int // from 1; 0: unknown
	Message      string
}

func (e *FileError) Error() string {
	switch {
	case e.Line == 0:
		return e.Path + ": " + e.Message
	case e.Column == 0:
		return fmt.Sprintf("%s:%d: %s", e.Path, e.Line, e.Message)
	}
	return fmt.Sprintf("%s:%d:%d: %s", e.Path, e.Line, e.Column, e.Message)
}

// Load reads the file at path, and the user file that it names. Paths in the file are relative to its folder. The
// error joins one *FileError per unknown key, or is the first error of syntax or type. Load does not check the
// values; Check does.
func Load(path string) (*Config, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("reading the configuration: %w", err)
	}
	c, err := parse(path, text)
	if err != nil {
		return nil, err
	}
	c.resolvePaths(filepath.Dir(path))
	if c.Auth.UserFile != "" {
		if err := c.readUserFile(); err != nil {
			return nil, err
		}
	}
	return c, nil
}

// parse parses text as the content of the file at path.
func parse(path string, text []byte) (*Config, error) {
	c := Default()
	defaultRules := c.Auth.Rules
	c.Auth.Rules = nil // otherwise the decoder would overwrite the fields of the default rules
	decoder := toml.NewDecoder(bytes.NewReader(text)).DisallowUnknownFields()
	if err := decoder.Decode(c); err != nil {
		return nil, fileErrors(path, text, err)
	}
	if c.Auth.Rules == nil {
		c.Auth.Rules = defaultRules
	}
	c.setDefaults()
	c.path, c.lines = path, findKeys(text).lines
	return c, nil
}

// fileErrors adds the place in the file to the decoder's errors. It never quotes the text of the file, which may have
// secrets.
func fileErrors(path string, text []byte, err error) error {
	if missing, ok := errors.AsType[*toml.StrictMissingError](err); ok {
		// The keys in the decoder's errors lack the lists around them, so only the position is used.
		keys := findKeys(text).keys
		errs := make([]error, len(missing.Errors))
		for i := range missing.Errors {
			line, column := missing.Errors[i].Position()
			errs[i] = &FileError{path, line, column, "unknown key " + keys[place{line, column}]}
		}
		return errors.Join(errs...)
	}
	var fault *toml.DecodeError
	if errors.As(err, &fault) {
		line, column := fault.Position()
		message := strings.TrimPrefix(fault.Error(), "toml: ")
		if plain, ok := wrongType(text, place{line, column}, message); ok {
			return &FileError{path, line, column, plain}
		}
		if key := strings.Join(fault.Key(), "."); key != "" {
			message = key + ": " + message
		}
		return &FileError{path, line, column, message}
	}
	return fmt.Errorf("%s: %w", path, err)
}

// mismatch matches the decoder's error for a value of the wrong type.
var mismatch = regexp.MustCompile(`^cannot decode TOML (.+) into struct field \S+ of type (.+)$`)

// wantedValues describes, for each type of Go, the value that the file must have.
var wantedValues = map[string]string{
	"int": "a number without quotes", "uint64": "a number without quotes", "bool": "true or false without quotes",
	"string": "a text in quotes", "config.Secret": "a text in quotes",
	"[]string": "a list in brackets",
}

// wrongType returns an error text that says which value the key at a place must have. It returns false if message is
// about something else.
func wrongType(text []byte, at place, message string) (string, bool) {
	m := mismatch.FindStringSubmatch(message)
	if m == nil || wantedValues[m[2]] == "" {
		return "", false
	}
	return fmt.Sprintf("%s: must be %s, and is a TOML %s", findKeys(text).keyBefore(at), wantedValues[m[2]], m[1]), true
}

// resolvePaths makes all paths relative to folder, in which the configuration file is.
func (c *Config) resolvePaths(folder string) {
	for _, path := range []*string{
		&c.Auth.UserFile, &c.Listen.UnixSocketDir, &c.Listen.TLSCert, &c.Listen.TLSKey,
		&c.Listen.TLSClientCA, &c.ServerTLS.RootCert, &c.ServerTLS.Cert, &c.ServerTLS.Key,
	} {
		if path == &c.ServerTLS.RootCert && *path == systemRoots {
			continue
		}
		if *path != "" && !filepath.IsAbs(*path) {
			*path = filepath.Join(folder, *path)
		}
	}
}
