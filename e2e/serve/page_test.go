package serve

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"shardproxy/wire"
)

// TestPageLogin: the web page goes by the users, secrets, rules and certificate of the console.
func TestPageLogin(t *testing.T) {
	t.Parallel()
	id := newIdentity(t)
	verifier, err := wire.NewVerifier("watcher")
	if err != nil {
		t.Fatal(err)
	}
	settings := id.listen("optional") + "[admin]\npage = \"tls\"\nstats_users = [\"watcher\", \"barred\", \"trusted\", \"careful\"]\n"
	for user, secret := range map[string]string{"watcher": string(verifier), "barred": "barred", "trusted": "trusted", "careful": "careful"} {
		settings += fmt.Sprintf("[[users]]\nname = %q\nsecret = %q\nserver_user = \"app\"\nserver_password = \"app\"\n", user, secret)
	}
	for _, rule := range []string{"host barred reject", "host trusted trust", "hostnossl careful reject", "host all scram-sha-256"} {
		f := strings.Fields(rule)
		settings += fmt.Sprintf("[[auth.rules]]\ntype = %q\ndatabase = \"all\"\nuser = %q\naddress = \"127.0.0.1/32\"\nmethod = %q\n", f[0], f[1], f[2])
	}
	p := start(t, settings)
	roots := x509.NewCertPool()
	roots.AddCert(id.servers.cert)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}, Timeout: patience}
	defer client.CloseIdleConnections()
	for _, c := range []struct {
		scheme, user, password string
		want                   int
	}{
		{"http", "admin", "admin", http.StatusOK},
		{"https", "watcher", "watcher", http.StatusOK},
		{"https", "watcher", string(verifier), http.StatusUnauthorized},
		{"http", "admin", "", http.StatusUnauthorized},
		{"http", "nobody", "nobody", http.StatusUnauthorized},
		{"http", "app", "app", http.StatusUnauthorized}, // not a user of the console
		{"http", "barred", "barred", http.StatusUnauthorized},
		{"http", "trusted", "wrong", http.StatusUnauthorized},
		{"http", "trusted", "trusted", http.StatusOK},
		{"http", "careful", "careful", http.StatusUnauthorized},
		{"https", "careful", "careful", http.StatusOK},
	} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.scheme+strings.TrimPrefix(p.web, "http"), nil)
		if err != nil {
			t.Fatal(err)
		}
		request.SetBasicAuth(c.user, c.password)
		answer, err := client.Do(request)
		if err != nil {
			t.Fatal(err)
		}
		answer.Body.Close()
		if answer.StatusCode != c.want {
			t.Errorf("%s as %s with %q: status %d, want %d", c.scheme, c.user, c.password, answer.StatusCode, c.want)
		}
	}
}
