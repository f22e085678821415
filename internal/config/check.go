package config

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/topology"
)

// Problem is a value of the configuration that cannot be used.
type Problem struct {
	Path    string // of the configuration file; "" if the Config was not loaded from one
	Line    int    // of the key, or of the nearest table around it; 0 if the file has neither
	Key     string // such as pool.size_max or shards[1].nodes[0].port, counted from 0
	Message string
}

// String returns the problem as file:line: key: message.
func (p Problem) String() string {
	e := FileError{Path: p.Path, Line: p.Line, Message: p.Key + ": " + p.Message}
	if p.Path == "" {
		return e.Message
	}
	return e.Error()
}

// Check checks all values, also the certificate files, and returns every problem.
func (c *Config) Check() []Problem {
	k := &checker{config: c}
	k.listen(&c.Listen)
	k.admin(&c.Admin)
	k.auth(&c.Auth)
	k.users(c.Users)
	k.pool(&c.Pool)
	k.limits(&c.Limits)
	k.readMode("reads.mode", c.Reads.Mode)
	k.positive("reads.lag_max", c.Reads.LagMax)
	for i, near := range c.Reads.Near {
		if !isHosts(near) {
			k.addf(fmt.Sprintf("reads.near[%d]", i), "%q is neither a host nor a network", near)
		}
	}
	for i, weight := range c.Reads.Weights {
		if _, _, ok := ReadWeight(weight); !ok {
			k.addf(fmt.Sprintf("reads.weights[%d]", i), "%q is not a host or network with a number from 0 to 100, as \"10.0.0.7=50\"", weight)
		}
	}
	k.moves(&c.Moves)
	k.placement(&c.Placement)
	k.streams(&c.Streams)
	k.serverTLS(&c.ServerTLS)
	k.cluster(&c.Cluster)
	if c.Catalog.DSN == "" {
		k.shards(c.Shards)
		k.ranges(c.Ranges)
		k.tables(&c.Tables)
	} else {
		k.catalog(c)
	}
	k.gossip(c)
	k.traces(&c.Traces)
	k.oneOf("sequences.blocks", c.Sequences.Blocks, "session", "proxy")
	k.oneOf("admin.page", c.Admin.Page, "off", "loopback", "tls", "any")
	if c.Admin.Page == "tls" && c.Listen.TLSCert == "" {
		k.addf("admin.page", "\"tls\" needs listen.tls_cert")
	}
	k.oneOf("log.level", c.Log.Level, "debug", "info", "warn", "error")
	k.oneOf("log.format", c.Log.Format, "text", "json")
	return k.problems
}

// Validate returns the problems of Check as one error.
func (c *Config) Validate() error {
	problems := c.Check()
	errs := make([]error, len(problems))
	for i, p := range problems {
		errs[i] = errors.New(p.String())
	}
	return errors.Join(errs...)
}

// checker collects problems.
type checker struct {
	config   *Config
	problems []Problem
}

func (k *checker) addf(key, format string, args ...any) {
	k.problems = append(k.problems, Problem{k.config.path, k.config.lineOf(key), key, fmt.Sprintf(format, args...)})
}

func (k *checker) oneOf(key, value string, allowed ...string) {
	if !slices.Contains(allowed, value) {
		k.addf(key, "%q is not one of %s", value, strings.Join(allowed, ", "))
	}
}

func (k *checker) between(key string, value, low, high int) {
	if value < low || value > high {
		k.addf(key, "%d is not between %d and %d", value, low, high)
	}
}

func (k *checker) positive(key string, d Duration) {
	if d.Duration == 0 {
		k.addf(key, "must be above zero")
	}
	k.optional(key, d)
}

// optional allows 0, which switches a limit off.
func (k *checker) optional(key string, d Duration) {
	switch {
	case d.Duration == invalid:
		k.addf(key, `is not a duration such as "250ms", "2s" or "1h30m"`)
	case d.Duration < 0:
		k.addf(key, "%v is below zero", d)
	}
}

func (k *checker) nonEmpty(key, value string) {
	if value == "" {
		k.addf(key, "is missing")
	}
}

func (k *checker) address(key, value string) {
	_, port, err := net.SplitHostPort(value)
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	if err != nil {
		k.addf(key, "%q is not an address of the form host:port", value)
	}
}

// keyPair checks that either both files are named or neither, and that they belong together.
func (k *checker) keyPair(certKey, cert, keyKey, key string) {
	switch {
	case cert == "" && key != "":
		k.addf(certKey, "is missing, but %s is set", keyKey)
	case cert != "" && key == "":
		k.addf(keyKey, "is missing, but %s is set", certKey)
	case cert != "":
		if _, err := tls.LoadX509KeyPair(cert, key); err != nil {
			k.addf(certKey, "%v", err)
		}
	}
}

func (k *checker) roots(key, path string) {
	if path == "" {
		return
	}
	text, err := os.ReadFile(path)
	if err == nil && !x509.NewCertPool().AppendCertsFromPEM(text) {
		err = fmt.Errorf("%s holds no certificate in PEM form", path)
	}
	if err != nil {
		k.addf(key, "%v", err)
	}
}

const maxCount = 1 << 30 // for every count: far above any use, far below an overflow

func (k *checker) listen(l *Listen) {
	if len(l.Addresses) == 0 && l.UnixSocketDir == "" {
		k.addf("listen.addresses", "is empty, and unix_socket_dir is too: no client could come in")
	}
	for i, a := range l.Addresses {
		k.address(fmt.Sprintf("listen.addresses[%d]", i), a)
	}
	k.keyPair("listen.tls_cert", l.TLSCert, "listen.tls_key", l.TLSKey)
	k.oneOf("listen.tls_client_certs", l.TLSClientCerts, "none", "optional", "require")
	k.roots("listen.tls_client_ca", l.TLSClientCA)
	if l.TLSClientCerts != "none" && l.TLSClientCA == "" {
		k.addf("listen.tls_client_ca", "is missing: nothing could check the certificates of clients")
	}
	if l.TLSCert == "" && (l.TLSRequire || l.TLSClientCerts != "none") {
		k.addf("listen.tls_cert", "is missing: TLS is asked for")
	}
	k.between("listen.max_clients", l.MaxClients, 1, maxCount)
	k.between("listen.max_unauthenticated", l.MaxUnauthenticated, 1, maxCount)
	k.between("listen.max_startup_bytes", l.MaxStartupBytes, 256, 1<<20)
	k.positive("listen.login_timeout", l.LoginTimeout)
	k.optional("listen.drain_timeout", l.DrainTimeout)
}

func (k *checker) admin(a *Admin) {
	if a.HTTP != "" {
		k.address("admin.http", a.HTTP)
	}
	for i, u := range a.Users {
		k.nonEmpty(fmt.Sprintf("admin.users[%d]", i), u)
	}
	for i, u := range a.StatsUsers {
		k.nonEmpty(fmt.Sprintf("admin.stats_users[%d]", i), u)
	}
}

func (k *checker) auth(a *Auth) {
	for i, r := range a.Rules {
		key := fmt.Sprintf("auth.rules[%d].", i)
		k.oneOf(key+"type", r.Type, "local", "host", "hostssl", "hostnossl")
		k.oneOf(key+"method", r.Method, "trust", "reject", "scram-sha-256", "md5", "password", "cert")
		switch {
		case r.Type == "local" && r.Address != "":
			k.addf(key+"address", "a rule of type local has no address")
		case r.Type != "local" && !isRuleAddress(r.Address):
			k.addf(key+"address", "%q is not \"all\", an IP address, or one with a mask such as 10.0.0.0/8", r.Address)
		}
		if r.Type == "hostssl" && k.config.Listen.TLSCert == "" {
			k.addf(key+"type", "hostssl needs listen.tls_cert")
		}
		if r.Method == "cert" && (r.Type != "hostssl" || k.config.Listen.TLSClientCerts == "none") {
			k.addf(key+"method", "cert needs a rule of type hostssl, and listen.tls_client_certs")
		}
		k.list(key+"database", r.Database)
		k.list(key+"user", r.User)
	}
	if a.Query != "" {
		k.nonEmpty("auth.query_user", a.QueryUser)
		if !strings.Contains(a.Query, "$1") {
			k.addf("auth.query", "has no $1 for the user name")
		}
	}
}

// list checks a list of names that are separated by commas.
func (k *checker) list(key, value string) {
	for name := range strings.SplitSeq(value, ",") {
		if strings.TrimSpace(name) == "" {
			k.addf(key, "%q has an empty name", value)
			return
		}
	}
}

// isRuleAddress reports whether s is "all", an IP address or a network.
func isRuleAddress(s string) bool {
	if s == "all" {
		return true
	}
	_, addrErr := netip.ParseAddr(s)
	_, netErr := netip.ParsePrefix(s)
	return addrErr == nil || netErr == nil
}

// scramVerifier and md5Verifier match the forms in which PostgreSQL stores passwords in pg_authid.rolpassword.
var (
	scramVerifier = regexp.MustCompile(`^SCRAM-SHA-256\$[1-9][0-9]*:[A-Za-z0-9+/]+=*\$[A-Za-z0-9+/]{43}=:[A-Za-z0-9+/]{43}=$`)
	md5Verifier   = regexp.MustCompile(`^md5[0-9a-f]{32}$`)
)

func (k *checker) users(users []User) {
	seen := map[string]bool{}
	roles := k.rolePasswords()
	for i := range users {
		u := &users[i]
		key := fmt.Sprintf("users[%d].", i)
		k.nonEmpty(key+"name", u.Name)
		if seen[u.Name] {
			k.addf(key+"name", "user %q is listed twice", u.Name)
		}
		seen[u.Name] = true
		if s := u.Secret.Reveal(); strings.HasPrefix(s, "SCRAM-SHA-256$") && !scramVerifier.MatchString(s) {
			k.addf(key+"secret", "begins like a SCRAM verifier but is not one")
		}
		if u.ServerPassword.IsVerifier() {
			k.addf(key+"server_password", "is a verifier; logging in to a node needs the password itself")
		}
		roles.add(key+"server_password", u.Role(), u.RolePassword().Reveal())
		if u.PoolMode != "" {
			k.oneOf(key+"pool_mode", u.PoolMode, "transaction", "session")
		}
		if u.Read != "" {
			k.readMode(key+"read", u.Read)
		}
		k.between(key+"max_connections", u.MaxConnections, 0, maxCount)
		k.between(key+"max_transactions", u.MaxTransactions, 0, maxCount)
		k.between(key+"max_rate", u.MaxRate, 0, maxRate)
		k.between(key+"max_burst", u.MaxBurst, 0, maxRate)
		k.optional(key+"query_timeout", u.QueryTimeout)
		k.optional(key+"idle_transaction_timeout", u.IdleTransactionTimeout)
		k.optional(key+"client_idle_timeout", u.ClientIdleTimeout)
		k.between(key+"max_shards", u.MaxShards, 0, maxCount)
		k.between(key+"max_scatters", u.MaxScatters, 0, maxCount)
		k.between(key+"finish_bytes", u.FinishBytes, 0, finishBytesMax)
		k.between(key+"finish_rows", u.FinishRows, 0, finishRowsMax)
	}
}

// rolePasswords finds roles of the nodes for which the file has two passwords. Only one of them could be used.
type rolePasswords struct {
	k     *checker
	known map[string]rolePassword
}

type rolePassword struct{ key, password string }

func (k *checker) rolePasswords() *rolePasswords {
	r := &rolePasswords{k, map[string]rolePassword{}}
	r.add("cluster.service_password", k.config.Cluster.ServiceUser, k.config.Cluster.ServicePassword.Reveal())
	r.add("auth.query_password", k.config.Auth.QueryUser, k.config.Auth.QueryPassword.Reveal())
	return r
}

func (r *rolePasswords) add(key, role, password string) {
	if role == "" || password == "" {
		return
	}
	if other, ok := r.known[role]; ok && other.password != password {
		r.k.addf(key, "role %q of the nodes has another password in %s", role, other.key)
	}
	r.known[role] = rolePassword{key, password}
}

func (k *checker) pool(p *Pool) {
	k.oneOf("pool.mode", p.Mode, "transaction", "session")
	k.between("pool.max_backends", p.MaxBackends, 1, maxCount)
	k.between("pool.wide_transactions", p.WideTransactions, 1, maxCount)
	k.between("pool.wide_per_server", p.WidePerServer, 1, maxCount)
	if p.MaxBackends > 0 {
		k.between("pool.size_max", p.SizeMax, 1, p.MaxBackends)
	}
	if p.SizeMax > 0 {
		k.between("pool.size_min", p.SizeMin, 0, p.SizeMax)
	}
	k.positive("pool.acquire_timeout", p.AcquireTimeout)
	k.between("pool.waiting_max", p.WaitingMax, 0, maxCount)
	k.positive("pool.connect_timeout", p.ConnectTimeout)
	k.optional("pool.idle_timeout", p.IdleTimeout)
	k.optional("pool.lifetime", p.Lifetime)
	k.optional("pool.check_after", p.CheckAfter)
	k.optional("pool.failover_timeout", p.FailoverTimeout)
	k.between("pool.failover_waiting", p.FailoverWaiting, 1, maxCount)
	k.between("pool.prepared_statements", p.PreparedStatements, 1, maxCount)
	k.between("pool.prepare_threshold", p.PrepareThreshold, 0, maxCount)
}

func (k *checker) limits(l *Limits) {
	k.between("limits.message_bytes", l.MessageBytes, 64<<10, MessageMax)
	if l.MessageBytes > 0 {
		k.between("limits.query_bytes", l.QueryBytes, 1<<10, l.MessageBytes)
	}
	k.between("limits.parser_tokens", l.ParserTokens, 100, 2500)
	k.between("limits.plan_cache_entries", l.PlanCacheEntries, 1, maxCount)
	k.between("limits.prepared_statements", l.PreparedStatements, 1, maxCount)
	if l.FinishBytes != 0 {
		k.between("limits.finish_bytes", l.FinishBytes, 64<<10, finishBytesMax)
	}
	k.between("limits.finish_rows", l.FinishRows, 0, finishRowsMax)
	k.between("limits.finish_memory", l.FinishMemory, 1, 64<<20)
	k.between("limits.waves_above", l.WavesAbove, 0, maxCount)
	k.between("limits.wave_shards", l.WaveShards, 1, maxCount)
	k.between("limits.wave_shards_per_server", l.WaveShardsPerServer, 1, maxCount)
	k.between("limits.max_shards", l.MaxShards, 0, maxCount)
	k.between("limits.max_scatters", l.MaxScatters, 0, maxCount)
	k.between("limits.scatters_waiting", l.ScattersWaiting, 0, maxCount)
	k.positive("limits.scatter_timeout", l.ScatterTimeout)
	k.between("limits.user_transactions", l.UserTransactions, 0, maxCount)
	k.between("limits.key_transactions", l.KeyTransactions, 0, maxCount)
	k.optional("limits.query_timeout", l.QueryTimeout)
	k.optional("limits.idle_transaction_timeout", l.IdleTransactionTimeout)
	k.optional("limits.client_idle_timeout", l.ClientIdleTimeout)
	k.between("limits.slow_client_bytes", l.SlowClientBytes, 0, slowBytesMax)
	k.between("limits.slow_clients_bytes", l.SlowClientsBytes, 0, slowBytesMax)
	k.optional("limits.client_write_timeout", l.ClientWriteTimeout)
	if _, err := l.Keyed(); err != nil {
		k.keyError(err)
	}
}

const (
	maxRate        = 1_000_000 // transactions per second; more than a proxy can do
	slowBytesMax   = 1 << 40
	finishBytesMax = 1 << 50
	finishRowsMax  = 1 << 50
)

// readMode checks a value of shardproxy.read.
func (k *checker) readMode(key, mode string) {
	if _, err := topology.ParseReadMode(mode); err != nil {
		k.addf(key, "%v", err)
	}
}

// bytesMost bounds limits in bytes. Higher ones have no effect.
const bytesMost = 1 << 50

func (k *checker) moves(m *Moves) {
	k.between("moves.copy_bytes_per_second", m.CopyBytesPerSecond, 0, bytesMost)
	k.between("moves.replica_lag_bytes", m.ReplicaLagBytes, 0, bytesMost)
}

func (k *checker) placement(p *Placement) {
	k.between("placement.reference_writes_alarm", p.ReferenceWritesAlarm, 0, bytesMost)
	k.between("placement.reference_bytes_alarm", p.ReferenceBytesAlarm, 0, bytesMost)
	if k.optional("placement.auto_every", p.AutoEvery); p.AutoEvery.Duration >= 0 && p.AutoEvery.Duration < time.Second {
		k.addf("placement.auto_every", "must be at least a second")
	}
	k.between("placement.auto_statements", p.AutoStatements, 1, bytesMost)
	k.between("placement.auto_bytes_max", p.AutoBytesMax, 0, bytesMost)
}

func (k *checker) streams(s *Streams) {
	const least = 64 << 20 // a consumer that keeps up retains some megabytes, too; and a number that was meant as megabytes must not drop all slots
	k.between("streams.retained_alarm", s.RetainedAlarm, 0, bytesMost)
	if s.RetainedMax != 0 {
		k.between("streams.retained_max", s.RetainedMax, least, bytesMost)
	}
}

// systemRoots is the value of server_tls.root_cert that stands for the CAs of the operating system.
const systemRoots = "system"

func (k *checker) serverTLS(t *ServerTLS) {
	k.oneOf("server_tls.sslmode", t.SSLMode, "disable", "allow", "prefer", "require", "verify-ca", "verify-full")
	if strings.HasPrefix(t.SSLMode, "verify-") && t.RootCert == "" {
		k.addf("server_tls.root_cert", "is missing: %s needs it", t.SSLMode)
	}
	switch {
	case t.RootCert != systemRoots:
		k.roots("server_tls.root_cert", t.RootCert)
	case t.SSLMode != "verify-full": // anyone can get a certificate from a public CA, so the name must be checked
		k.addf("server_tls.root_cert", "%q needs sslmode verify-full", systemRoots)
	}
	k.keyPair("server_tls.cert", t.Cert, "server_tls.key", t.Key)
}
