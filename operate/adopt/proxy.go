package adopt

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"shardproxy/operate/advice"
)

// catalogName returns the name of the catalog's database on the server of From, for a user who names no catalog.
func (c *Config) catalogName() string { return c.From.Database + "_shardproxy" }

func (c *Config) catalogDSN() string {
	if c.Catalog != "" {
		return c.Catalog
	}
	return c.dsn(c.From.Host, strconv.Itoa(int(c.From.Port)), c.catalogName()).String()
}

// ProxyDSN returns the DSN with which the user of From connects to the proxy at Listen.
func (c *Config) ProxyDSN() string { return c.proxyURL().String() }

// shownProxyDSN is ProxyDSN without the password.
func (c *Config) shownProxyDSN() string {
	return strings.Replace(c.proxyURL().Redacted(), ":xxxxx@", ":PASSWORD@", 1)
}

func (c *Config) proxyURL() *url.URL {
	host, port, _ := net.SplitHostPort(c.Listen) // the caller has checked it
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return c.dsn(host, port, c.From.Database)
}

func (c *Config) dsn(host, port, database string) *url.URL {
	u := &url.URL{Scheme: "postgres", User: url.UserPassword(c.From.User, c.From.Password), Host: net.JoinHostPort(host, port), Path: "/" + database}
	if strings.HasPrefix(host, "/") { // the folder of a Unix socket
		u.Host, u.RawQuery = "", url.Values{"host": {host}, "port": {port}}.Encode()
	}
	return u
}

// proxyAnswers returns nil if the console is that of a proxy of this cluster.
func (a *Adoption) proxyAnswers(ctx context.Context) error {
	hosts, err := a.Shardctl.Column("SHOW NODES", "host")
	if err != nil {
		return err
	}
	names, err := a.Shardctl.Column("SHOW EPOCH", "cluster")
	if err != nil {
		return err
	}
	snap, err := a.catalog.Load(ctx)
	if err == nil && (!slices.Contains(hosts, a.From.Host) || !slices.Equal(names, []string{snap.Cluster})) {
		err = errors.New("the proxy there serves another cluster")
	}
	return err
}

// awaitClients reports whether the user still has to start the proxy, or to point clients at it. It says how.
func (a *Adoption) awaitClients(ctx context.Context) (waits bool, err error) {
	point := "Point the application at the proxy: " + a.shownProxyDSN()
	if silent := a.proxyAnswers(ctx); silent != nil {
		if err := a.writeProxyFile(); err != nil {
			return false, err
		}
		fmt.Fprintf(a.Out, "\nNo proxy answers yet: %s\nStart it:\n"+
			"    systemctl enable shardproxy && systemctl restart shardproxy     # or: shardproxy serve --config %s\n", cause(silent), a.ProxyFile)
		fmt.Fprintf(a.Out, "    export SHARDCTL_DSN=%s\n\n%s\n", a.shownProxyDSN(), point)
		return true, nil
	}
	if acts, err := a.fenceActs(ctx); err != nil || acts || a.ClientsMoved {
		return false, err
	}
	direct, err := a.directClients(ctx)
	if len(direct) > 0 {
		advice.WriteList(a.Out, "These sessions do not come from this proxy, and their writes would be refused from now on", direct)
		fmt.Fprintf(a.Out, "%s\nIf they come from other proxies, or only read, add --clients-moved.\n", point)
	}
	return len(direct) > 0, err
}

// directClients describes the sessions of the database that the proxy does not know. A session counts only if it is there before and after the proxy is asked.
func (a *Adoption) directClients(ctx context.Context) (list []string, err error) {
	const sessions = `SELECT pid, concat_ws(', ', 'process ' || pid, 'user ' || usename, 'from ' || host(client_addr), nullif(application_name, ''))` +
		` FROM pg_stat_activity
		WHERE datname = current_database() AND usename IS NOT NULL AND coalesce(backend_type, 'client backend') = 'client backend'` +
		` AND application_name !~ '^shard(proxy|ctl)' ORDER BY 1`
	before, err := a.query(ctx, sessions)
	if err != nil {
		return nil, err
	}
	known, err := a.Shardctl.Column("SHOW SERVERS", "remote_pid")
	if err != nil {
		return nil, err
	}
	after, err := a.query(ctx, sessions)
	for _, row := range after {
		if !slices.Contains(known, row[0]) && slices.ContainsFunc(before, func(was []string) bool { return was[0] == row[0] }) {
			list = append(list, row[1])
		}
	}
	return list, err
}

const proxyFile = `# Written by shardctl adopt. Shards and tables are in the catalog. reference.toml explains every key.

[listen]
addresses = [%s]

[admin]
users = [%[2]s]

# Add the other roles of the application in the same way. The first one also moves the rows.
[[users]]
name = %[2]s
secret = %[3]s

[cluster]
name = %[4]s
database = %[4]s

[catalog]
dsn = %[5]s
state_file = %[6]s
`

// stateFile returns where the proxy keeps its last map: beside the configuration, but the service may not write in /etc.
func (a *Adoption) stateFile() string {
	path, err := filepath.Abs(a.ProxyFile)
	if err != nil || strings.HasPrefix(path, "/etc/") {
		return "/var/lib/shardproxy/map"
	}
	return path + ".map"
}

// writeProxyFile writes the configuration of the proxy, unless the file names this catalog already.
// Another file is kept as a copy, and its owner and mode stay.
func (a *Adoption) writeProxyFile() error {
	was, err := os.ReadFile(a.ProxyFile)
	switch {
	case bytes.Contains(was, quoted(a.catalogDSN())):
		return nil
	case a.From.Password == "":
		return errors.New("the DSN has no password, which the proxy needs to know its client")
	case err == nil:
		err = a.keepProxyFile(was)
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	}
	if err == nil {
		text := fmt.Appendf(nil, proxyFile, quoted(a.Listen), quoted(a.From.User), quoted(a.From.Password),
			quoted(a.From.Database), quoted(a.catalogDSN()), quoted(a.stateFile()))
		err = os.WriteFile(a.ProxyFile, text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("writing the configuration of the proxy: %w; use sudo, or name another file by --config", err)
	}
	a.say("The configuration of the proxy is in %s. It has the password: let only the proxy read it", a.ProxyFile)
	return nil
}

// keepProxyFile writes a copy of the file under a name that is free.
func (a *Adoption) keepProxyFile(text []byte) error {
	for n := 1; ; n++ {
		name := a.ProxyFile + ".old" + strconv.Itoa(n)
		if _, err := os.Lstat(name); err != nil {
			a.say("The configuration that was there is kept as %s", name)
			return os.WriteFile(name, text, 0o600)
		}
	}
}

// quoted returns a string of TOML, whose form a string of JSON has, too.
func quoted(s string) []byte {
	text, _ := json.Marshal(s) // encoding a string cannot fail
	return text
}
