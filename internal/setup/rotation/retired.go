package rotation

import (
	"context"
	"crypto/sha256"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/setup/certs"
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

// recordEarlierRotations retires the keys whose replacement the cluster has not recorded, because its feature level was
// lower then, or because it was restored. The machine still has the keys of its setup, and its last retired secrets.
func (s *service) recordEarlierRotations(ctx context.Context) {
	if s.Files == nil {
		return
	}
	secrets, authority, _ := readKeys(filepath.Join(s.Files.first, secretFile), s.Files.first) // an operator can have deleted them
	first := Fingerprints(secrets, authority.Authorities)
	for ctx.Err() == nil {
		changed := s.host.Machine.ConfigChanged()
		var retry <-chan time.Time
		if now := s.Files.state.Load(); now != nil && s.retire(ctx, append(Fingerprints(now.Retired, ""), first...), now) != nil {
			retry = time.After(askTimeout)
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
}
