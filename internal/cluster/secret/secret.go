// Package secret derives the keys of a cluster from its cluster secret, which all members
// share. There are keys for gossip, for multicast beacons and for TLS between peers.
// Knowledge of the secret is the only proof that a process belongs to the cluster.
//
// Each key is derived with HKDF-SHA256 (RFC 5869) from the secret, a label and the
// cluster name. Therefore a key does not reveal other keys, and two clusters with the
// same secret have different keys. The derivation is fast and does not protect weak
// secrets: use a random secret as returned by [New].
package secret

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// MinLength is the minimum size of a secret in bytes, without surrounding white space.
const MinLength = 16

// ErrTooShort is returned for a secret shorter than [MinLength].
var ErrTooShort = errors.New("the cluster secret must have at least 16 bytes")

// New returns a new secret with 130 random bits. It consists of 26 characters that need
// no quoting in files, flags and URLs.
func New() string { return rand.Text() }

// Keys contains the cryptographic keys that are derived from a cluster's name and one of its
// secrets. All methods may be called concurrently.
type Keys struct {
	gossip         []byte
	beacon         cipher.AEAD
	authority      authority
	id             string
	server, client *tls.Config
}

// Labels of the key derivation. They must never change, because otherwise members with different
// versions of Concord could not communicate.
const (
	gossipLabel = "concord v1 gossip"
	beaconLabel = "concord v1 beacon"
	peerLabel   = "concord v1 peer authority"
	idLabel     = "concord v1 name of a secret"
)

// Derive returns the keys of the named cluster. Each call also creates a new peer
// certificate, whose key is never written to disk. White space around the secret is
// ignored. The error is [ErrTooShort] if the secret is too short.
func Derive(cluster, secret string) (*Keys, error) {
	secret = strings.TrimSpace(secret)
	if len(secret) < MinLength {
		return nil, ErrTooShort
	}
	root, err := hkdf.Extract(sha256.New, []byte(secret), nil)
	if err != nil {
		return nil, fmt.Errorf("cannot derive the encryption keys of cluster %q: %w", cluster, err)
	}
	var gossipKey, beaconKey, authoritySeed, id []byte
	for _, derived := range []struct {
		label string
		key   *[]byte
	}{
		{label: gossipLabel, key: &gossipKey},
		{label: beaconLabel, key: &beaconKey},
		{label: peerLabel, key: &authoritySeed},
		{label: idLabel, key: &id},
	} {
		// A zero byte separates the label from the cluster name. No label contains a zero byte, so
		// two different pairs of label and name never give the same input to HKDF.
		*derived.key, err = hkdf.Expand(sha256.New, root, derived.label+"\x00"+cluster, 32)
		if err != nil {
			return nil, fmt.Errorf("cannot derive the encryption keys of cluster %q: %w", cluster, err)
		}
	}
	beacon, err := newXAES(beaconKey)
	if err != nil {
		return nil, fmt.Errorf("cannot derive the encryption keys of cluster %q: %w", cluster, err)
	}
	authority, err := newAuthority(authoritySeed)
	if err != nil {
		return nil, fmt.Errorf("cannot create the certificate authority of cluster %q: %w", cluster, err)
	}
	leaf, err := authority.issue()
	if err != nil {
		return nil, fmt.Errorf("cannot create the peer certificate of cluster %q: %w", cluster, err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(authority.cert)
	k := &Keys{gossip: gossipKey, beacon: beacon, authority: authority, id: hex.EncodeToString(id[:4])}
	k.server, k.client = newTLSConfigs(leaf, pool)
	return k, nil
}

// Gossip returns the gossip key: 32 bytes, for AES-256-GCM. The caller owns the result.
func (k *Keys) Gossip() []byte { return append([]byte(nil), k.gossip...) }

// Beacon returns the cipher for multicast beacons. Its nonces have 24 bytes, so they can be chosen
// at random: two equal nonces are practically impossible.
func (k *Keys) Beacon() cipher.AEAD { return k.beacon }

// Server returns the TLS configuration for inbound peer connections: TLS 1.3 with
// certificates on both sides, signed by the authority that is derived from the secret.
// The handshake fails if the peer uses another secret or another cluster name. The clock
// and host names are not checked. The caller owns the result.
func (k *Keys) Server() *tls.Config { return k.server.Clone() }

// Client returns the TLS configuration for outbound peer connections, with the same properties as
// that of [Keys.Server].
func (k *Keys) Client() *tls.Config { return k.client.Clone() }

// String returns a fixed text, so that logs never contain keys.
func (k Keys) String() string { return "secret.Keys" }

// GoString returns a fixed text, so that %#v never prints keys.
func (k Keys) GoString() string { return k.String() }
