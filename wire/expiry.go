package wire

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"time"
)

// Expiry says until when the certificates in use are valid. A time is zero where there is no such certificate.
type Expiry struct {
	Own time.Time // the earliest expiry in our certificate chain
	CA  time.Time // the latest expiry among the trusted CAs, because a CA file may keep old certificates beside their successors
}

// Expiry returns the expiry of the certificates that were last loaded. It is zero if s is nil.
func (s *ServerTLS) Expiry() Expiry {
	if s == nil {
		return Expiry{}
	}
	now := s.current.Load()
	return Expiry{Own: earliestExpiry(now.config.Certificates[0].Certificate), CA: latestExpiry(now.clientPEM)}
}

// Expiry returns the expiry of the loaded certificates. It is zero if c is nil.
func (c *ClientTLS) Expiry() Expiry {
	if c == nil {
		return Expiry{}
	}
	return c.expiry
}

// earliestExpiry returns the earliest expiry in a chain of DER certificates.
func earliestExpiry(chain [][]byte) time.Time {
	if ends := expiriesOf(chain); len(ends) > 0 {
		return ends[0]
	}
	return time.Time{}
}

// latestExpiry returns the latest expiry among the certificates of a PEM file.
func latestExpiry(text []byte) time.Time {
	var all [][]byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block.Bytes)
	}
	if ends := expiriesOf(all); len(ends) > 0 {
		return ends[len(ends)-1]
	}
	return time.Time{}
}

// expiriesOf returns the sorted expiry times of DER certificates. It skips entries that cannot be parsed.
func expiriesOf(list [][]byte) (ends []time.Time) {
	for _, der := range list {
		if cert, err := x509.ParseCertificate(der); err == nil {
			ends = append(ends, cert.NotAfter)
		}
	}
	slices.SortFunc(ends, time.Time.Compare)
	return ends
}
