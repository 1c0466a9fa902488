package rotation

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/kv"
)

// Config describes the keys of a member.
type Config struct {
	Cluster, Name string
	// Files manages the member's cryptographic keys. It is nil if the member cannot rotate them.
	Files *Files
	// These fields are used only if Files is nil. Refusal says why the member cannot rotate its
	// keys. SecretFile and AuthorityDir are the paths of the cluster secret and the certificate
	// authority.
	Refusal, SecretFile, AuthorityDir string
	// Certificate returns the TLS certificate chain that the member presents to clients. The field
	// is nil if the member has no certificate authority.
	Certificate func() (*tls.Certificate, error)
	Logger      *slog.Logger
}

// service implements [keyhost.Service].
type service struct {
	Config
	host *keyhost.Host

	changing sync.Mutex // serializes the changes of Files
}

// Attach makes a member report which cluster secret and certificate authority it uses, and take
// part in key rotations. The caller must run the returned function while the member runs.
func Attach(host *keyhost.Host, cfg Config) (run func(context.Context) error) {
	s := &service{Config: cfg, host: host}
	host.Attach(s)
	return s.followRetiredKeys
}

// request is a message between members. If only the field To is set, the receiver changes nothing
// and returns its [report].
type request struct {
	// To is the member for which the request is meant.
	To kv.MemberID `json:"to,string"`
	// Keys starts a rotation on the receiver.
	Keys *newKeys `json:"keys,omitempty"`
	// Share asks the receiver to send the new cryptographic keys to all members except those in
	// Skip. Version says which key rotation is meant.
	Share bool     `json:"share,omitempty"`
	Skip  []string `json:"skip,omitempty"`
	// Phase asks the receiving member to advance to this phase of a key rotation. The field Version
	// says which rotation.
	Phase   phase   `json:"phase,omitempty"`
	Version version `json:"version,omitzero"`
}

func (s *service) Serve(ctx context.Context, data json.RawMessage) (any, error) {
	var r request
	if json.Unmarshal(data, &r) != nil { // the error of Unmarshal is not returned, because it could quote a key
		return nil, kv.Errorf(kv.InvalidArgument, "invalid request about keys")
	}
	return s.serve(ctx, r)
}

func (s *service) serve(ctx context.Context, r request) (_ report, err error) {
	switch {
	case r.To != s.host.ID:
		err = kv.Errorf(kv.FailedPrecondition, "its address belongs to the member %v", s.host.ID)
	case s.Files == nil:
		return report{Member: s.host.ID, Refusal: s.Refusal}, nil
	case r.Keys != nil:
		err = s.change(func(old state) (state, error) { return old.accept(*r.Keys, kv.NewSecretToken()) })
	case r.Share:
		err = s.share(ctx, r.Version, r.Skip)
	case r.Phase != unaware:
		err = s.change(func(old state) (state, error) { return s.enter(ctx, old, r.Version, r.Phase) })
	}
	if err != nil {
		return report{}, err
	}
	return s.report()
}

// change passes the member's stored key rotation state to f, and saves the result. The running
// member then loads the changed key files by itself.
func (s *service) change(f func(state) (state, error)) error {
	s.changing.Lock()
	defer s.changing.Unlock()
	old, err := s.Files.load()
	if err != nil {
		return err
	}
	next, err := f(old)
	if err != nil || next.Phase == old.Phase && next.Next.Version == old.Next.Version {
		return err
	}
	ids, err := identify(s.Cluster, next.Secrets, next.Authority)
	if err == nil {
		_, err = next.Next.Authority.Authority()
	}
	if err == nil {
		err = s.Files.save(next)
	}
	if err != nil {
		return fmt.Errorf("save the new keys: %w", err)
	}
	s.host.UseSecretFile(s.Files.SecretFile())
	s.Logger.Info("keys changed", "phase", int(next.Phase), "secrets", ids.Secrets, "authorities", ids.Authorities, "dir", s.Files.Dir())
	return nil
}

func (s *service) enter(ctx context.Context, old state, v version, to phase) (state, error) {
	switch {
	case old.Next.Version != v || old.Phase == unaware || to > old.Phase+1 || to > checked:
		return old, errSuperseded
	case to <= old.Phase:
		return old, nil
	case to != used:
		next := old.advance()
		return next, s.retire(ctx, Fingerprints(old.Secrets, old.Authority.Authorities), &next)
	}
	old.Join = s.host.Machine.AuthTables().JoinOf(s.Name, s.Files.holding(&old))
	if err := s.addRootToken(ctx, old.NextToken); err != nil {
		return old, err
	}
	for _, t := range s.host.Machine.AuthTables().AccessTokens() {
		if t.MachineName() == s.Name || t.OfFirstMachine() {
			old.Replaced = appendNew(old.Replaced, hex.EncodeToString(t.ID[:]))
		}
	}
	return old.advance(), nil
}

func (s *service) addRootToken(ctx context.Context, token string) error {
	id, err := kv.ParseSecretToken(token)
	if err != nil {
		return err
	}
	_, _, err = s.host.Tokens.CreateToken(ctx, kv.NewAccessToken{
		ID: id, Name: kv.MachineTokenPrefix + s.Name + "-" + id.String(), Roles: []string{kv.RootName}, Machine: s.Name,
	})
	if err != nil && !errors.Is(err, kv.ErrTokenExists) {
		return fmt.Errorf("create the root token of the machine: %w", err)
	}
	return nil
}

// report describes this member's progress in a key rotation: which rotation, and which phase. If
// the member does not yet use exactly the keys of that phase, the field Unsettled says why.
func (s *service) report() (report, error) {
	stored, err := s.Files.load()
	if err != nil {
		return report{}, err
	}
	want, err := identify(s.Cluster, stored.Secrets, stored.Authority)
	if err != nil {
		return report{}, err
	}
	held := s.Files.holding(&stored)
	r := report{Member: s.host.ID, Version: stored.Next.Version, Phase: stored.Phase, Token: held.Token, Join: held.Join}
	var outdated int
	switch r.Keys, outdated = s.keysInUse(); {
	case !slices.Equal(r.Keys.Secrets, want.Secrets) || !slices.Equal(r.Keys.Authorities, want.Authorities):
		r.Unsettled = "has not loaded its keys from " + s.Files.Dir()
	case outdated > 0:
		r.Unsettled = "still has connections with an old secret"
	}
	return r, nil
}

// keysInUse returns the IDs of the cluster secrets and certificate authorities that the member
// uses. It also counts the connections that still use a removed secret.
func (s *service) keysInUse() (keys kv.KeyReport, outdated int) {
	keys.Secrets, outdated = s.host.Secrets()
	if s.Certificate != nil {
		if cert, err := s.Certificate(); err == nil {
			keys.Authorities = authorityIDs(certs.AuthoritiesIn(cert))
		}
	}
	return keys, outdated
}

func (s *service) Report() *kv.KeyReport {
	keys, _ := s.keysInUse()
	if len(keys.Secrets) == 0 {
		return nil
	}
	secretFile, authorityDir := s.SecretFile, s.AuthorityDir
	if s.Files != nil {
		secretFile, authorityDir = s.Files.SecretFile(), s.Files.Dir()
		// If a key rotation has saved state.json, skip the validation of the secret and CA files
		// below. The member rewrites these files from state.json at its next start.
		if stored := s.Files.state.Load(); stored != nil {
			keys.Pending, keys.Transition = stored.Phase < checked, stored.Phase == secretRetired && !stored.Next.Version.Now
			return &keys
		}
	}
	if secretFile != "" && authorityDir != "" {
		secrets, authority, err := readKeys(secretFile, authorityDir)
		if err == nil {
			_, err = identify(s.Cluster, secrets, authority)
		}
		if err != nil {
			keys.Problem = err.Error()
		}
	}
	return &keys
}
