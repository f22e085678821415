package wire

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"time"
)

// Expiry says until when the certificates in use are valid. A time is zero where there is no such certificate.
type Expiry struct {
	Own time.Time // the first end in our chain
	CA  time.Time // the last end among the CAs that we trust: such a file may keep old ones beside their successors
}

// Expiry returns that of the files as they were last read; none for nil.
func (s *ServerTLS) Expiry() Expiry {
	if s == nil {
		return Expiry{}
	}
	now := s.current.Load()
	return Expiry{Own: firstEnd(now.config.Certificates[0].Certificate), CA: lastEnd(now.clientPEM)}
}

// Expiry returns that of the files as they were read; none for nil.
func (c *ClientTLS) Expiry() Expiry {
	if c == nil {
		return Expiry{}
	}
	return c.expiry
}

// firstEnd returns when the first certificate of a chain in DER expires.
func firstEnd(chain [][]byte) time.Time {
	if ends := endsOf(chain); len(ends) > 0 {
		return ends[0]
	}
	return time.Time{}
}

// lastEnd returns when the last certificate of a PEM file expires.
func lastEnd(text []byte) time.Time {
	var all [][]byte
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		all = append(all, block.Bytes)
	}
	if ends := endsOf(all); len(ends) > 0 {
		return ends[len(ends)-1]
	}
	return time.Time{}
}

// endsOf returns the ends of certificates in DER, sorted. It skips what is no certificate.
func endsOf(list [][]byte) (ends []time.Time) {
	for _, der := range list {
		if cert, err := x509.ParseCertificate(der); err == nil {
			ends = append(ends, cert.NotAfter)
		}
	}
	slices.SortFunc(ends, time.Time.Compare)
	return ends
}
