// Package rotation replaces the cluster secret, the certificate authority and the root tokens of
// the machines in a cluster of 'concord init --start'.
//
// Each member stores its [phase] in a file, and no phase is in the replicated state. The member
// that receives a request asks all members for their phases, and [decide] derives one step from the
// responses. Any member can therefore continue after any crash. No member enters a phase before all
// members have completed the previous one, so all members can always connect to each other.
//
// Only the last phases remove keys. A newer rotation can therefore take the place of an incomplete
// one at any time.
package rotation

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"regexp"
	"slices"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// phase says how far one member has come in a rotation of the cluster's cryptographic keys. The
// numeric values are stored in files and sent in messages, so they must not change.
type phase int

const (
	unaware          phase = iota // the member does not have the new keys
	accepted                      // the member accepts the new secret, and announces the new authority to clients
	used                          // the member connects with the new secret, and its machine has a new root token
	secretRetired                 // the member rejects the old secret; a planned rotation pauses here
	authorityRetired              // the member signs its certificate with the new authority
	checked                       // the final check has found no member that accepts an old key
)

// version identifies one rotation of the cluster's cryptographic keys. It contains no secret. The
// zero value means that there was no rotation.
type version struct {
	Number uint64 `json:"number"`
	// Now is true for an emergency key rotation (--now), which removes the old keys without a
	// transition period.
	Now bool `json:"now,omitempty"`
	// Secret and Authority are the IDs of the new keys.
	Secret    string `json:"secret"`
	Authority string `json:"authority"`
	// Recipients lists the members that were sent the new cluster secret and certificate authority,
	// as sorted, comma-separated IDs.
	Recipients string `json:"recipients,omitempty"`
}

// compare orders key rotations from oldest to newest.
func (v version) compare(o version) int {
	// Two key rotations that were started concurrently can have the same Number. If only one of
	// them is an emergency rotation (Now), it counts as the newer one.
	if v.Number == o.Number && v.Now != o.Now {
		if v.Now {
			return 1
		}
		return -1
	}
	return cmp.Or(cmp.Compare(v.Number, o.Number), cmp.Compare(v.Authority, o.Authority))
}

// newKeys is the message that carries the new cluster secret and certificate authority to the
// members during a key rotation.
type newKeys struct {
	Version   version    `json:"version"`
	Secret    string     `json:"secret"`
	Authority certs.Keys `json:"authority"`
}

func generate(cluster string, number uint64, now bool) (keys newKeys, err error) {
	keys.Secret = secret.New()
	// Each authority needs a different name, because OpenSSL finds an authority by its name. The
	// original authority has no number in its name, so the first rotation creates "authority 2".
	if keys.Authority, err = certs.NewKeys(fmt.Sprint(cluster, " authority ", number+1), certs.AuthorityLifetime); err != nil {
		return keys, err
	}
	ids, err := identify(cluster, []string{keys.Secret}, keys.Authority)
	if err != nil {
		return keys, err
	}
	keys.Version = version{Number: number, Now: now, Secret: ids.Secrets[0], Authority: ids.Authorities[0]}
	return keys, nil
}

var numberedAuthority = regexp.MustCompile(` authority \d+$`)

// Created reports whether a key rotation has created any of the given PEM-encoded CA certificates.
// Such a certificate has a number in its common name.
func Created(authorities string) bool {
	all, _ := certs.ParseCertificates(authorities)
	return slices.ContainsFunc(all, func(c *x509.Certificate) bool { return numberedAuthority.MatchString(c.Subject.CommonName) })
}

// state is the state of key rotations that a member stores in state.json. Its methods do not modify
// it, but return changed copies.
type state struct {
	Format int `json:"format"`
	// Secrets contains the cluster secrets that the member accepts; it uses the first one for its
	// own connections to other members. Authority contains the CA certificates and the CA key in
	// use.
	Secrets   []string   `json:"secrets"`
	Authority certs.Keys `json:"authority"`

	Phase phase   `json:"phase"`
	Next  newKeys `json:"next"`
	// NextToken is the new root token that the key rotation has created for this machine. It
	// replaces the current root token, in the field Token, as soon as the cluster has stored the
	// new token.
	NextToken string `json:"next_token"`
	Token     string `json:"token,omitempty"`
	// Join identifies the join of this machine. The cluster forgets it with the first root token.
	Join string `json:"join,omitempty"`
	// Replaced contains the hashes of this machine's past and current root tokens and CAs. A client
	// profile that uses any of them is updated to the current ones.
	Replaced []string `json:"replaced"`
	// Retired contains the old cluster secrets. The last step of the key rotation uses them to
	// verify that the other members now reject them.
	Retired []string `json:"retired,omitempty"`
}

// accept starts a key rotation: the returned state trusts the new cluster secret and CA, as well as
// the old ones. The given token will become this machine's root token.
func (s state) accept(keys newKeys, token string) (state, error) {
	switch order := keys.Version.compare(s.Next.Version); {
	case order == 0:
		return s, nil
	case order < 0:
		return s, errSuperseded
	}
	s.Phase, s.Next, s.NextToken, s.Secrets = accepted, keys, token, appendNew(s.Secrets, keys.Secret)
	all, err := certs.ParseCertificates(s.Authority.Authorities + keys.Authority.Authorities)
	if err != nil {
		return s, fmt.Errorf("the list of authorities %w", err)
	}
	s.Authority.Authorities = certs.EncodeAuthorities(all)
	for _, cert := range all {
		s.Replaced = appendNew(s.Replaced, certs.PinOf(cert).String())
	}
	return s, nil
}

var errSuperseded = kv.Errorf(kv.FailedPrecondition, "the member takes part in another replacement of the keys")

// advance returns a copy of s in the next phase of the key rotation. The rotation must already have
// been started with [state.accept].
func (s state) advance() state {
	old := slices.DeleteFunc(slices.Clone(s.Secrets), func(text string) bool { return text == s.Next.Secret })
	switch s.Phase++; s.Phase {
	case used:
		s.Secrets, s.Token = append([]string{s.Next.Secret}, old...), s.NextToken
	case secretRetired:
		s.Secrets, s.Retired = []string{s.Next.Secret}, old
	case authorityRetired:
		s.Authority = s.Next.Authority
	}
	return s
}

// identify checks keys, and returns their IDs.
func identify(cluster string, secrets []string, keys certs.Keys) (ids kv.KeyReport, err error) {
	ring, err := newRing(cluster, secrets...)
	if err != nil {
		return ids, err
	}
	authority, err := keys.Authority()
	if err != nil {
		return ids, err
	}
	return kv.KeyReport{Secrets: ring.IDs(), Authorities: authorityIDs(authority.Certificates())}, nil
}

// appendNew appends an item to a copy of list, unless list contains it.
func appendNew(list []string, item string) []string {
	if slices.Contains(list, item) {
		return list
	}
	return append(slices.Clip(list), item)
}
