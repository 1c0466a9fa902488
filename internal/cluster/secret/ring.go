package secret

import (
	"crypto/cipher"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/text/textfile"
)

// MaxSecrets is the maximum number of secrets in a [Ring]. A secret rotation requires two.
const MaxSecrets = 8

// certificateAge is the age at which a process replaces its peer certificate and the private key.
const certificateAge = 24 * time.Hour

// Ring contains the keys of all accepted secrets of one cluster. The first secret
// encrypts and authenticates outgoing data. Incoming data is accepted with any secret.
// This allows a rotation without interruption:
//   - Add the new secret on all members as the second one.
//   - Make it the first one on all members.
//   - Remove the old secret on all members.
//
// All methods may be called concurrently.
type Ring struct {
	cluster string
	current atomic.Pointer[ringState]

	mu sync.Mutex // serializes changes of current
}

// ringState is an immutable state of a Ring.
type ringState struct {
	secrets        []string
	keys           []*Keys
	issuedAt       time.Time // creation time of the certificate
	server, client *tls.Config
}

// NewRing derives the keys of the named cluster. secrets has one secret per line, 1 to
// [MaxSecrets], in the format of package textfile.
func NewRing(cluster, secrets string) (*Ring, error) {
	r := &Ring{cluster: cluster}
	if _, err := r.Set(secrets); err != nil {
		return nil, err
	}
	return r, nil
}

// Set replaces the secrets and reports whether they have changed. After an error the Ring
// is unchanged. Existing connections remain open; see [Ring.Accepts].
func (r *Ring) Set(secrets string) (changed bool, err error) {
	list, err := parseSecrets(secrets)
	if err != nil {
		return false, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if old := r.current.Load(); old != nil && slices.Equal(old.secrets, list) {
		return false, nil
	}
	next := &ringState{secrets: list}
	for _, s := range list {
		keys, err := Derive(r.cluster, s)
		if err != nil {
			return false, err
		}
		next.keys = append(next.keys, keys)
	}
	if err := next.issueCertificate(); err != nil {
		return false, err
	}
	r.current.Store(next)
	return true, nil
}

// parseSecrets returns the secrets in text, one per line, without duplicates.
func parseSecrets(text string) (list []string, err error) {
	for _, line := range textfile.Lines([]byte(text)) {
		if !slices.Contains(list, line) {
			list = append(list, line)
		}
	}
	switch {
	case len(list) == 0 && strings.Contains(text, "#"):
		return nil, fmt.Errorf("the file contains no cluster secret, only comments (lines that start with #): %w", ErrTooShort)
	case len(list) == 0:
		return nil, ErrTooShort
	case len(list) > MaxSecrets:
		return nil, fmt.Errorf("too many cluster secrets: %d, maximum %d; a rotation requires only two", len(list), MaxSecrets)
	}
	return list, nil
}

func (s *ringState) issueCertificate() error {
	first := s.keys[0]
	leaf, err := first.authority.issue()
	if err != nil {
		return fmt.Errorf("cannot create the peer certificate: %w", err)
	}
	pool := x509.NewCertPool()
	for _, k := range s.keys {
		pool.AddCert(k.authority.cert)
	}
	s.server, s.client = newTLSConfigs(leaf, pool)
	s.issuedAt = time.Now()
	return nil
}

// withFreshCertificate returns the current state of r. If the peer certificate is older
// than certificateAge, withFreshCertificate first replaces it.
func (r *Ring) withFreshCertificate() *ringState {
	s := r.current.Load()
	if time.Since(s.issuedAt) < certificateAge {
		return s
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s = r.current.Load()
	if time.Since(s.issuedAt) < certificateAge {
		return s
	}
	next := &ringState{secrets: s.secrets, keys: s.keys}
	if next.issueCertificate() != nil {
		return s // the old certificate is still valid
	}
	r.current.Store(next)
	return next
}

// Gossip returns the gossip keys in the format of [Keys.Gossip]. Messages are encrypted
// with the first key, and can be decrypted with any of them.
func (r *Ring) Gossip() [][]byte {
	var out [][]byte
	for _, k := range r.current.Load().keys {
		out = append(out, k.Gossip())
	}
	return out
}

// Beacon returns the cipher for multicast discovery packets. It encrypts with the first secret in
// r, and decrypts with any of them. The cipher follows later changes of the secrets immediately.
func (r *Ring) Beacon() cipher.AEAD { return ringAEAD{ring: r} }

// Server returns the TLS configuration for inbound peer connections; see [Keys.Server]. A peer's
// certificate may be derived from any cluster secret in the Ring. Changes of the Ring take effect
// immediately. The caller owns the result.
func (r *Ring) Server() *tls.Config {
	cfg := r.withFreshCertificate().server.Clone()
	cfg.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return r.withFreshCertificate().server, nil }
	return cfg
}

// Client returns the TLS configuration for one outbound peer connection; see
// [Keys.Client]. It contains the current secrets and does not follow later changes.
func (r *Ring) Client() *tls.Config { return r.withFreshCertificate().client.Clone() }

// Accepts reports whether the peer certificate of an existing connection is still accepted.
func (r *Ring) Accepts(state *tls.ConnectionState) bool {
	if len(state.PeerCertificates) == 0 {
		return false
	}
	now := r.current.Load()
	_, err := state.PeerCertificates[0].Verify(x509.VerifyOptions{
		Roots: now.client.RootCAs, CurrentTime: now.client.Time(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return err == nil
}

// IDs returns an eight-digit ID for each secret, in order. The IDs are for log messages:
// an ID does not reveal the secret, unless the secret is easy to guess.
func (r *Ring) IDs() []string {
	var out []string
	for _, k := range r.current.Load().keys {
		out = append(out, k.id)
	}
	return out
}

// Fingerprint returns a hash that identifies a secret. It does not depend on the cluster name.
func Fingerprint(secret string) [sha256.Size]byte {
	return sha256.Sum256([]byte("concord secret fingerprint\x00" + secret))
}

// Fingerprint returns a SHA-256 hash that identifies the ring's first secret without revealing it.
func (r *Ring) Fingerprint() [sha256.Size]byte { return Fingerprint(r.current.Load().secrets[0]) }

// String returns a fixed text, so that logs never contain keys.
func (*Ring) String() string { return "secret.Ring" }

// GoString returns a fixed text, so that %#v never prints keys.
func (r *Ring) GoString() string { return r.String() }

// ringAEAD is the cipher that [Ring.Beacon] returns. It always uses the current secrets of ring.
type ringAEAD struct{ ring *Ring }

func (ringAEAD) NonceSize() int { return xaesNonce }
func (ringAEAD) Overhead() int  { return xaesOverhead }

func (b ringAEAD) Seal(dst, nonce, plaintext, additional []byte) []byte {
	return b.ring.current.Load().keys[0].beacon.Seal(dst, nonce, plaintext, additional)
}

var errUnknownSecret = errors.New("message was not encrypted with a known secret")

func (b ringAEAD) Open(dst, nonce, ciphertext, additional []byte) ([]byte, error) {
	for _, k := range b.ring.current.Load().keys {
		// A failed decryption may overwrite the spare capacity of dst. So limit the capacity to the
		// length, which makes k.beacon.Open allocate a new buffer.
		if out, err := k.beacon.Open(dst[:len(dst):len(dst)], nonce, ciphertext, additional); err == nil {
			return out, nil
		}
	}
	return nil, errUnknownSecret
}
