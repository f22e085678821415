package wire

import (
	"net"
	"net/netip"
	"testing"
)

func TestRulesMatch(t *testing.T) {
	all := []string{"all"}
	rules := Rules{
		{Type: ConnLocal, Databases: all, Users: []string{"postgres"}, Method: MethodTrust},
		{Type: ConnLocal, Databases: []string{"sameuser"}, Users: all, Method: MethodMD5},
		{Type: ConnHostSSL, Databases: all, Users: []string{"admin"}, Method: MethodCert},
		{Type: ConnHost, Databases: all, Users: []string{"admin"}, Method: MethodReject},
		{Type: ConnHostNoSSL, Databases: []string{"shop", "blog"}, Users: all, Address: netip.MustParsePrefix("10.0.0.0/8"), Method: MethodSCRAM},
		{
			Type: ConnHost, Databases: []string{"shop"}, Users: []string{"bob", "alice"},
			Address: netip.MustParsePrefix("192.168.1.7/32"), Method: MethodPassword,
		},
		{Type: ConnHost, Databases: all, Users: all, Address: netip.MustParsePrefix("::1/128"), Method: MethodTrust},
	}
	unix := &net.UnixAddr{Name: "@", Net: "unix"}
	tcp := func(s string) net.Addr { return net.TCPAddrFromAddrPort(netipAddrPort(t, s)) }
	for _, c := range []struct {
		user, database string
		remote         net.Addr
		tls            bool
		want           Method
	}{
		{"postgres", "x", unix, false, MethodTrust},
		{"bob", "bob", unix, false, MethodMD5},
		{"bob", "shop", unix, false, ""},
		{"admin", "shop", tcp("10.1.2.3:1"), true, MethodCert},
		{"admin", "shop", tcp("10.1.2.3:1"), false, MethodReject},
		{"x", "blog", tcp("10.1.2.3:1"), false, MethodSCRAM},
		{"x", "blog", tcp("[::ffff:10.1.2.3]:1"), false, MethodSCRAM},
		{"x", "blog", tcp("10.1.2.3:1"), true, ""},
		{"x", "blog", tcp("11.1.2.3:1"), false, ""},
		{"x", "other", tcp("10.1.2.3:1"), false, ""},
		{"alice", "shop", tcp("192.168.1.7:1"), true, MethodPassword},
		{"alice", "shop", tcp("192.168.1.8:1"), true, ""},
		{"carol", "shop", tcp("192.168.1.7:1"), true, ""},
		{"carol", "x", tcp("[::1]:1"), true, MethodTrust},
		{"postgres", "x", &net.IPAddr{}, false, ""}, // neither TCP nor unix
	} {
		st := &Startup{Params: map[string]string{"user": c.user, "database": c.database}, TLS: c.tls}
		got, ok := rules.Match(st, c.remote)
		if got != c.want || ok != (c.want != "") {
			t.Errorf("Match of %s on %s from %v (TLS %v) = %q, %v, want %q", c.user, c.database, c.remote, c.tls, got, ok, c.want)
		}
	}
}

func TestRejectionError(t *testing.T) {
	st := &Startup{Params: map[string]string{"user": "u", "database": "d"}, TLS: true}
	e := RejectionError(st, net.TCPAddrFromAddrPort(netipAddrPort(t, "10.0.0.1:5")))
	if want := `no authentication rule lets in host "10.0.0.1", user "u", database "d", SSL encryption`; e.Message != want || e.Code != "28000" {
		t.Errorf("RejectionError = %v, want 28000 %q", e, want)
	}
	st.TLS = false
	e = RejectionError(st, &net.UnixAddr{Net: "unix"})
	if want := `no authentication rule lets in host "[local]", user "u", database "d", no encryption`; e.Message != want || !e.Fatal() {
		t.Errorf("RejectionError = %v, want FATAL %q", e, want)
	}
}

func netipAddrPort(t *testing.T, s string) netip.AddrPort {
	t.Helper()
	a, err := netip.ParseAddrPort(s)
	must(t, err)
	return a
}
