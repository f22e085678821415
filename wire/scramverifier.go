package wire

import (
	"crypto/hmac"
	"crypto/md5"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"log/slog"
	"strconv"
	"strings"

	"github.com/xdg-go/scram"
	"github.com/xdg-go/stringprep"
)

const (
	scramPrefix     = "SCRAM-SHA-256$"
	scramIterations = 4096 // PostgreSQL's default
	scramSaltBytes  = 16   // PostgreSQL's SCRAM_DEFAULT_SALT_LEN
	scramKeyBytes   = 32
	// scramIterationsMax bounds the work that a verifier or a node may demand, to about 2 s.
	scramIterationsMax = 10_000_000
)

// Secret is the value that a user's password is checked against. It has a form of pg_authid.rolpassword:
// `SCRAM-SHA-256$4096:salt$StoredKey:ServerKey`, or `md5` and 32 hexadecimal digits. In the proxy's configuration it
// may also be the password itself. Formatting and logging do not show it.
type Secret string

// String hides the secret.
func (s Secret) String() string { return "[secret]" }

// GoString hides the secret.
func (s Secret) GoString() string { return "[secret]" }

// LogValue hides the secret.
func (s Secret) LogValue() slog.Value { return slog.StringValue("[secret]") }

// NewVerifier derives a SCRAM verifier from a password, with a random salt. It takes about a millisecond, because
// SCRAM is slow on purpose.
func NewVerifier(password string) (Secret, error) {
	salt := make([]byte, scramSaltBytes)
	_, _ = rand.Read(salt) // never fails
	stored, err := deriveKeys(password, salt, scramIterations)
	if err != nil {
		return "", err
	}
	encode := base64.StdEncoding.EncodeToString
	return Secret(fmt.Sprintf("%s%d:%s$%s:%s", scramPrefix, scramIterations,
		encode(salt), encode(stored.StoredKey), encode(stored.ServerKey))), nil
}

// NewMD5Secret returns the md5 form of a user's password.
func NewMD5Secret(user, password string) Secret {
	return Secret("md5" + md5Hex(password+user))
}

// isMD5 reports whether s has the md5 form.
func (s Secret) isMD5() bool {
	digits, ok := strings.CutPrefix(string(s), "md5")
	return ok && len(digits) == 2*md5.Size && strings.Trim(digits, "0123456789abcdef") == ""
}

// verifier decodes s as a SCRAM verifier. It returns false for any other form.
func (s Secret) verifier() (scram.StoredCredentials, bool) {
	var none scram.StoredCredentials
	rest, ok := strings.CutPrefix(string(s), scramPrefix)
	if !ok {
		return none, false
	}
	factors, keys, ok := strings.Cut(rest, "$")
	if !ok {
		return none, false
	}
	iterations, salt64, _ := strings.Cut(factors, ":")
	stored64, server64, _ := strings.Cut(keys, ":")
	n, err := strconv.Atoi(iterations)
	if err != nil || n < 1 || n > scramIterationsMax {
		return none, false
	}
	salt, err1 := base64.StdEncoding.DecodeString(salt64)
	stored, err2 := base64.StdEncoding.DecodeString(stored64)
	server, err3 := base64.StdEncoding.DecodeString(server64)
	if err1 != nil || err2 != nil || err3 != nil || len(salt) == 0 ||
		len(stored) != scramKeyBytes || len(server) != scramKeyBytes {
		return none, false
	}
	return scram.StoredCredentials{
		KeyFactors: scram.KeyFactors{Salt: string(salt), Iters: n},
		StoredKey:  stored, ServerKey: server,
	}, true
}

// matches reports whether a user's clear-text password fits the secret s.
func (s Secret) matches(user, password string) bool {
	if stored, ok := s.verifier(); ok {
		got, err := deriveKeys(password, []byte(stored.Salt), stored.Iters)
		return err == nil && hmac.Equal(got.StoredKey, stored.StoredKey)
	}
	if s.isMD5() {
		return equalStrings(string(NewMD5Secret(user, password)), string(s))
	}
	return s != "" && equalStrings(password, string(s))
}

// Admits reports whether a client that has sent its password in clear text passes a method. Even MethodTrust needs the password, because behind a web
// server all clients have that server's address. The check always costs one SCRAM key derivation, so its duration does not show which users exist.
func (s Secret) Admits(st *Startup, method Method, password string) bool {
	if _, ok := s.verifier(); !ok {
		_, _ = deriveKeys(password, make([]byte, scramSaltBytes), scramIterations)
	}
	switch {
	case method == MethodCert:
		return st.PeerCN != "" && st.PeerCN == st.User()
	case method == MethodReject, method == MethodSCRAM && s.isMD5():
		return false
	}
	return password != "" && s.matches(st.User(), password)
}

// md5Answer returns the correct answer to an md5 request with this salt. It returns false for a SCRAM verifier, which
// cannot give the answer.
func (s Secret) md5Answer(user string, salt []byte) (string, bool) {
	if s == "" {
		return "", false
	}
	if _, ok := s.verifier(); ok {
		return "", false
	}
	if !s.isMD5() {
		s = NewMD5Secret(user, string(s))
	}
	return md5Answer(string(s[3:]), salt), true
}

// md5Answer computes the answer to an md5 request: the hash of the inner hash and the salt.
func md5Answer(inner string, salt []byte) string {
	return "md5" + md5Hex(inner+string(salt))
}

func md5Hex(s string) string {
	sum := md5.Sum([]byte(s))
	return hex.EncodeToString(sum[:])
}

func equalStrings(a, b string) bool {
	return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1
}

func deriveKeys(password string, salt []byte, iterations int) (scram.StoredCredentials, error) {
	client, err := newSCRAMClient(password)
	if err != nil {
		return scram.StoredCredentials{}, err
	}
	return client.GetStoredCredentialsWithError(scram.KeyFactors{Salt: string(salt), Iters: iterations})
}

// newSCRAMClient prepares a password as PostgreSQL does. The user name is empty, because PostgreSQL takes it from the
// startup packet.
func newSCRAMClient(password string) (*scram.Client, error) {
	client, err := scram.SHA256.NewClientUnprepped("", saslPrep(password), "")
	if err != nil {
		return nil, fmt.Errorf("prepare SCRAM: %w", err)
	}
	// PostgreSQL 16 allows any scram_iterations from 1 up, and libpq accepts that.
	return client.WithMinIterations(1), nil
}

// saslPrep applies SASLprep (RFC 4013) as PostgreSQL does. A password that cannot be prepared, or would become empty,
// stays as it is. U+200B, which the RFC lists twice, becomes a space.
func saslPrep(password string) string {
	prepared, err := stringprep.SASLprep.Prepare(strings.ReplaceAll(password, "\u200b", " "))
	if err != nil || prepared == "" {
		return password
	}
	return prepared
}
