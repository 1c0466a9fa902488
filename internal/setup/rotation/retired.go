package rotation

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// Fingerprints returns one hash per secret, followed by one hash per certificate authority (CA). A
// CA's hash covers only its public key. The second argument must contain the CA certificates as
// valid PEM.
func Fingerprints(secrets []string, authorities string) (all [][sha256.Size]byte) {
	for _, text := range secrets {
		all = append(all, secret.Fingerprint(text))
	}
	parsed, _ := certs.ParseCertificates(authorities)
	for _, cert := range parsed {
		all = append(all, sha256.Sum256(cert.RawSubjectPublicKeyInfo))
	}
	return all
}

// retire tells the cluster never to use the secrets and CAs with the given fingerprints again. It
// skips those that are still in use.
func (s *service) retire(ctx context.Context, former [][sha256.Size]byte, current *state) error {
	inUse := Fingerprints(current.Secrets, current.Authority.Authorities)
	former = slices.DeleteFunc(former, func(key [sha256.Size]byte) bool { return slices.Contains(inUse, key) })
	if err := s.host.Retire(ctx, former); err != nil {
		return fmt.Errorf("record the retired keys: %w", err)
	}
	return nil
}

// followRetiredKeys compares the original keys, which the setup of the machine has written, with
// the cluster's list of retired keys. It runs until ctx ends.
//
// If the member still uses the original keys and one of them is retired, followRetiredKeys returns
// an error. If the member has replaced them, it adds them to the list, together with the secrets
// that the last rotation has retired. The list can lack these keys because the feature level was
// too low to record them, or because the cluster was restored.
func (s *service) followRetiredKeys(ctx context.Context) error {
	secretPath, dir := s.SecretFile, s.AuthorityDir
	if s.Files != nil {
		secretPath, dir = filepath.Join(s.Files.first, secretFile), s.Files.first
	}
	if dir == "" {
		return nil
	}
	secrets, authority, _ := readKeys(secretPath, dir) // errors are ignored, because an operator may have deleted obsolete keys
	first := Fingerprints(secrets, authority.Authorities)
	for tokensChecked := false; ctx.Err() == nil; {
		changed, retired := s.host.Machine.ConfigChanged(), s.host.Machine.RetiredKeys()
		var retry <-chan time.Time
		if s.Files == nil || s.Files.state.Load() == nil {
			if slices.ContainsFunc(first, func(key [sha256.Size]byte) bool { return slices.Contains(retired, key) }) {
				return kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "the cluster has replaced a key in %s, and a removed machine may have it", dir),
					"put the current files secret, ca.pem and ca.key there, or join again with a new join token")
			}
		} else if now := s.Files.state.Load(); s.retire(ctx, append(Fingerprints(now.Retired, ""), first...), now) != nil {
			retry = time.After(s.askTimeout())
		} else if !tokensChecked {
			tokensChecked = s.replaceOldTokens(ctx, now) == nil
			if !tokensChecked {
				retry = time.After(time.Second)
			}
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
	return nil
}

// replaceOldTokens revokes old access tokens again, and restores this member's current root token.
// This is needed if the cluster was recovered from data that predates the last key rotation.
func (s *service) replaceOldTokens(ctx context.Context, keys *state) error {
	// Get the ID of this member's current root token, so that it is not mistaken for an old token
	// and revoked. The list keys.Replaced contains both.
	current, invalid := kv.ParseSecretToken(keys.Token)
	if keys.Phase != checked || invalid != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(kv.WithAuthor(ctx, kv.Author{Interface: kv.InterfaceCluster}), s.askTimeout())
	defer cancel()
	members, err := s.host.Members(ctx)
	tokens := s.host.Machine.AuthTables().AccessTokens()
	own := slices.IndexFunc(tokens, func(t kv.AccessToken) bool {
		return t.ID != current && t.MachineName() == s.Name && slices.Contains(keys.Replaced, hex.EncodeToString(t.ID[:]))
	})
	if err != nil || own < 0 {
		return err
	}
	s.Logger.Warn("the data is older than the keys; replacing the root tokens of the machines again; repeat any other revocation")
	if err := s.addRootToken(ctx, keys.Token); err != nil {
		return err
	}
	ended := slices.DeleteFunc(slices.Clone(tokens), func(t kv.AccessToken) bool {
		former := t.MachineName() != "" && !slices.ContainsFunc(members, func(m kv.Member) bool { return m.Name == t.MachineName() })
		return !former && !t.IsJoinToken() && !t.OfFirstMachine()
	})
	// Revoke this member's old root token last. As long as that token exists, the next call knows
	// that the revocations are incomplete, and repeats them.
	for _, t := range append(ended, tokens[own]) {
		if _, err := s.host.Tokens.RevokeAccessToken(ctx, t.ID); err != nil && !errors.Is(err, kv.ErrTokenNotFound) {
			return err
		}
	}
	return nil
}
