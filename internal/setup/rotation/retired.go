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

// Fingerprints identifies secrets, and the authorities in a valid PEM text.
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

// retire records the former keys that are not part of the current state.
func (s *service) retire(ctx context.Context, former [][sha256.Size]byte, current *state) error {
	inUse := Fingerprints(current.Secrets, current.Authority.Authorities)
	former = slices.DeleteFunc(former, func(key [sha256.Size]byte) bool { return slices.Contains(inUse, key) })
	if err := s.host.Retire(ctx, former); err != nil {
		return fmt.Errorf("record the retired keys: %w", err)
	}
	return nil
}

// followRetiredKeys compares the keys of the setup with those that the cluster has retired, until ctx ends.
//
// A member that still uses them returns an error if one is retired. A member that has replaced them retires them, with its
// last old secrets. The cluster can lack them because its feature level was lower, or because it was restored.
func (s *service) followRetiredKeys(ctx context.Context) error {
	secretPath, dir := s.SecretFile, s.AuthorityDir
	if s.Files != nil {
		secretPath, dir = filepath.Join(s.Files.first, secretFile), s.Files.first
	}
	if dir == "" {
		return nil
	}
	secrets, authority, _ := readKeys(secretPath, dir) // an operator can have deleted obsolete keys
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
			retry = time.After(askTimeout)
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

// replaceOldTokens repeats the replacement of the root tokens if the data is older than the keys, as after a recovery from
// an old copy. Each member replaces its own token, and revokes those of former machines.
func (s *service) replaceOldTokens(ctx context.Context, keys *state) error {
	current, invalid := kv.ParseSecretToken(keys.Token) // keys.Replaced contains it too
	if keys.Phase != checked || invalid != nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(kv.WithAuthor(ctx, kv.Author{Interface: kv.InterfaceCluster}), askTimeout)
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
	for _, t := range append(ended, tokens[own]) { // the own token is last, so that an interrupted call is repeated
		if _, err := s.host.Tokens.RevokeAccessToken(ctx, t.ID); err != nil && !errors.Is(err, kv.ErrTokenNotFound) {
			return err
		}
	}
	return nil
}
