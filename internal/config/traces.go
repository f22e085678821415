package config

import (
	"fmt"
	"math"
	"net/url"
	"regexp"
	"strings"
)

// Traces configures OpenTelemetry traces.
type Traces struct {
	Endpoint    string   `toml:"endpoint"`
	Headers     []Secret `toml:"headers"`
	OneIn       int      `toml:"one_in"`
	ServiceName string   `toml:"service_name"`
}

var headerLine = regexp.MustCompile(`^([\w.-]+):([ -~]*)$`)

// ReadHeader splits an element of traces.headers.
func ReadHeader(line Secret) (name, value string, ok bool) {
	m := headerLine.FindStringSubmatch(line.Reveal())
	if m == nil {
		return "", "", false
	}
	return m[1], strings.TrimSpace(m[2]), true
}

func (k *checker) traces(t *Traces) {
	switch u, err := url.Parse(t.Endpoint); {
	case t.Endpoint == "":
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || u.Path == "":
		k.addf("traces.endpoint", `is not a whole URL such as "http://127.0.0.1:4318/v1/traces"`)
	case u.User != nil:
		k.addf("traces.endpoint", "has a user, which SHOW CONFIG would show: put an Authorization header into traces.headers")
	}
	for i, line := range t.Headers {
		if _, _, ok := ReadHeader(line); !ok {
			k.addf(fmt.Sprintf("traces.headers[%d]", i), `is not of the form "Name: value"`)
		}
	}
	k.between("traces.one_in", t.OneIn, 0, math.MaxInt32)
	k.nonEmpty("traces.service_name", t.ServiceName)
}
