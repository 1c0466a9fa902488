package profile

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/kv"
)

// ReplacementFile is the file in [RotatedKeysDir] with the new client credentials after a key
// rotation; see [Replacement].
const ReplacementFile = "login.json"

// rotatedKeys repeats datadir.KeysDir, so that clients do not link the storage of a member.
const rotatedKeys = "rotated-keys"

// RotatedKeysDir returns the directory in which a member stores the secrets and certificates that
// key rotations create. dir is the member's settings directory.
func RotatedKeysDir(dir string) string {
	if dir == filepath.Dir(SystemDir) { // the service cannot write to /etc/concord
		dir = "/var/lib/concord"
	}
	return filepath.Join(dir, rotatedKeys)
}

// Replacement contains the new CA certificates and the new root token after a key rotation. The
// client profiles on the member's machine need them. The member is not allowed to write these
// profiles, so it saves the Replacement in a separate file.
type Replacement struct {
	Authorities string `json:"authorities"`
	// Token is the machine's new root token. It is empty until the token is registered in the
	// cluster.
	Token string `json:"token,omitempty"`
	// Replaces identifies the credentials to replace in client profiles:
	//   - the old and current CAs, by the hashes of their public keys
	//   - the old root tokens, by their SHA-256 hashes
	Replaces []string `json:"replaces"`
}

// ReadReplacement reads the new CAs and root token that a key rotation has saved in a member's
// settings directory.
//
// Pass the CAs that the client trusts now. ok is true only if the rotation applies to at least one
// of them.
func ReadReplacement(dir, authorities string) (r Replacement, ok bool) {
	path := filepath.Join(RotatedKeysDir(dir), ReplacementFile)
	if info, err := os.Lstat(path); err != nil || !info.Mode().IsRegular() {
		return r, false
	}
	data, err := readFile(path)
	if err != nil || json.Unmarshal(data, &r) != nil {
		return r, false
	}
	current, err := certs.ParseCertificates(r.Authorities)
	had, _ := certs.ParseCertificates(authorities) // an invalid text has no authorities to replace, so ok is false
	// The client keeps trusting the CAs that have nothing to do with the key rotation.
	others := slices.DeleteFunc(slices.Clone(had), func(c *x509.Certificate) bool {
		return slices.Contains(r.Replaces, certs.PinOf(c).String())
	})
	r.Authorities = certs.EncodeAuthorities(append(current, others...))
	return r, err == nil && len(others) < len(had)
}

// memberDir returns the settings directory of the member on this machine that owns the profile p,
// judging by p.Path. It returns "" if p is not a member's profile.
func (p *Profile) memberDir() string {
	switch dir := filepath.Dir(p.Path); {
	case dir == SystemDir:
		return filepath.Dir(dir)
	case filepath.Base(p.Path) == FileInDir:
		return dir
	}
	return ""
}

// replaced returns a copy of p that is updated for the latest key rotation on this machine. The
// copy has the new CA certificates. If p contains an old root token of this machine, the copy also
// has the new root token.
func (p Profile) replaced() Profile {
	dir := p.memberDir()
	if dir == "" {
		return p
	}
	if r, ok := ReadReplacement(dir, p.Authorities); ok {
		p.Authorities = r.Authorities
		if id, err := kv.ParseSecretToken(p.Token); err == nil && r.Token != "" && slices.Contains(r.Replaces, hex.EncodeToString(id[:])) {
			p.Token = r.Token
		}
	}
	return p
}

// TokenLoader returns a function that returns the machine's current root token, which changes in a
// key rotation. It returns nil if p has no token, or is not the profile of a member on this
// machine.
func (p Profile) TokenLoader() func() string {
	if p.memberDir() == "" || p.Token == "" {
		return nil
	}
	return func() string { return p.replaced().Token }
}

// update saves the changed profile p if this process may write its file. If it may not, the file
// stays outdated, and each process that loads it repeats the change in memory.
func (p *Profile) update() {
	if f, err := os.OpenFile(p.Path, os.O_WRONLY, 0); err == nil && f.Close() == nil {
		_ = p.save(atomicfile.Replace) // keeps the mode of the file, so that a group does not lose its access
	}
}

// trust contains the CA certificates that a running process trusts for a profile. They are updated
// when the profile's file changes, and when a member announces new ones.
type trust struct {
	path string // empty if the authorities are not those of a file

	mu      sync.Mutex
	inFile  string
	current []*x509.Certificate
}

func (t *trust) roots() *x509.CertPool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := Reload(t.path); p != nil && p.Authorities != t.inFile {
		if all, err := certs.ParseCertificates(p.Authorities); err == nil {
			t.inFile, t.current = p.Authorities, all
		}
	}
	pool := x509.NewCertPool()
	for _, cert := range t.current {
		pool.AddCert(cert)
	}
	return pool
}

// Reload reads a client profile from its file again. It returns nil after an error, or if path is
// not a regular file. A pipe, for example, can be read only once.
func Reload(path string) *Profile {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		return nil
	}
	p, _ := Load(path) // nil after an error
	return p
}

// Current returns the present content of the file of p. The result is empty if the file cannot be
// read again, or now belongs to another cluster.
func (p *Profile) Current() Profile {
	if now := Reload(p.Path); now != nil && now.Cluster == p.Cluster {
		return *now
	}
	return Profile{}
}

// adopt updates the CA certificates that the client trusts, and saves them in the client's profile.
// The new certificates come from a verified TLS handshake with a member.
func (t *trust) adopt(state *tls.ConnectionState) {
	t.mu.Lock()
	defer t.mu.Unlock()
	next := certs.Adopt(t.current, state)
	if slices.EqualFunc(next, t.current, (*x509.Certificate).Equal) {
		return
	}
	t.current = next
	if p := Reload(t.path); p != nil && p.Authorities == t.inFile {
		p.Authorities = certs.EncodeAuthorities(next)
		p.update()
	}
}
