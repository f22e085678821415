package wire

import (
	"crypto/rand"
	"crypto/x509"
	"os"
	"testing"
	"time"
)

func TestExpiry(t *testing.T) {
	ca := newAuthority(t)
	cert, key := ca.issue(t, "proxy")
	expired := *ca.cert
	expired.NotAfter = time.Now().Add(-time.Minute).Truncate(time.Second)
	der, err := x509.CreateCertificate(rand.Reader, &expired, &expired, &ca.key.PublicKey, ca.key)
	must(t, err)
	old, err := os.ReadFile(ca.write(t, "old.crt", "CERTIFICATE", der))
	must(t, err)
	for _, file := range []string{cert, ca.file} { // an expired intermediate spoils a chain; an expired CA does no harm
		text, err := os.ReadFile(file)
		must(t, err)
		must(t, os.WriteFile(file, append(text, old...), 0o600))
	}
	server, err := LoadServerTLS(ServerTLSFiles{Cert: cert, Key: key, ClientCA: ca.file})
	must(t, err)
	client, err := LoadClientTLS(ClientTLSFiles{Mode: SSLVerifyCA, Cert: cert, Key: key, RootCert: ca.file})
	must(t, err)
	for side, got := range map[string]Expiry{"ServerTLS": server.Expiry(), "ClientTLS": client.Expiry()} {
		if !got.Own.Equal(expired.NotAfter) || !got.CA.Equal(ca.cert.NotAfter) {
			t.Errorf("%s.Expiry() = %v, want %v and %v", side, got, expired.NotAfter, ca.cert.NotAfter)
		}
	}
}
