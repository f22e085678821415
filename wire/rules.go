package wire

import (
	"net"
	"net/netip"
	"slices"
)

// ConnType is the kind of connection that a Rule is for, named as in pg_hba.conf.
type ConnType string

// The kinds of connections.
const (
	ConnLocal     ConnType = "local" // unix socket
	ConnHost      ConnType = "host"  // TCP, with or without TLS
	ConnHostSSL   ConnType = "hostssl"
	ConnHostNoSSL ConnType = "hostnossl"
)

// Rule says how a group of clients must authenticate, like a line of pg_hba.conf.
type Rule struct {
	Type      ConnType
	Databases []string     // names, "all" or "sameuser"
	Users     []string     // names or "all"
	Address   netip.Prefix // the zero value matches every address
	Method    Method
}

// Rules is an ordered list of rules. The first rule that matches a client applies.
type Rules []Rule

// Match returns the authentication method for a client. false means that no rule matches, so the client must be
// refused with RejectionError.
func (r Rules) Match(st *Startup, remote net.Addr) (Method, bool) {
	unix := isUnix(remote)
	addr := addrOf(remote)
	for i := range r {
		if r[i].matches(st, unix, addr) {
			return r[i].Method, true
		}
	}
	return "", false
}

func (r *Rule) matches(st *Startup, unix bool, addr netip.Addr) bool {
	switch r.Type {
	case ConnLocal:
		if !unix {
			return false
		}
	case ConnHost, ConnHostSSL, ConnHostNoSSL:
		if unix || r.Type == ConnHostSSL && !st.TLS || r.Type == ConnHostNoSSL && st.TLS {
			return false
		}
		if r.Address.IsValid() && !r.Address.Contains(addr) {
			return false
		}
	default:
		return false
	}
	database, user := st.Database(), st.User()
	return slices.ContainsFunc(r.Databases, func(d string) bool {
		return d == database || d == "all" || d == "sameuser" && database == user
	}) && slices.ContainsFunc(r.Users, func(u string) bool { return u == user || u == "all" })
}

// addrOf returns the IP address of a peer, the zero value if it has none.
func addrOf(remote net.Addr) netip.Addr {
	if tcp, ok := remote.(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap().WithZone("")
	}
	return netip.Addr{}
}

// RejectionError returns the error for a client that no rule lets in, in PostgreSQL's words.
func RejectionError(st *Startup, remote net.Addr) *Error {
	host := "[local]"
	if addr := addrOf(remote); addr.IsValid() {
		host = addr.String()
	}
	encryption := "no encryption"
	if st.TLS {
		encryption = "SSL encryption"
	}
	return Fatalf(CodeInvalidAuthorization, "no authentication rule lets in host %q, user %q, database %q, %s",
		host, st.User(), st.Database(), encryption).
		WithHint("An administrator of the proxy can add a rule.")
}
