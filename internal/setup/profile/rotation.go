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
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/kv"
)

// ReplacementFile is the name of the [Replacement] in [RotatedKeysDir].
const ReplacementFile = "login.json"

// RotatedKeysDir returns the directory in which a member stores its keys after their first replacement. dir
// contains the settings of the member.
func RotatedKeysDir(dir string) string {
	if dir == filepath.Dir(SystemDir) { // the service cannot write to /etc/concord
		dir = "/var/lib/concord"
	}
	return filepath.Join(dir, datadir.KeysDir)
}

// Replacement contains the new keys that a member passes to the profiles on its machine. The member stores
// it in a separate file, because it may not write the profiles.
type Replacement struct {
	Authorities string `json:"authorities"`
	// Token is the root token of the machine. It is empty until the cluster knows the token.
	Token string `json:"token,omitempty"`
	// Replaces identifies the values that a profile must replace. It contains the pins of the earlier and current certificate authorities,
	// and the SHA-256 hashes of the earlier root tokens.
	Replaces []string `json:"replaces"`
}

// ReadReplacement reads the [Replacement], which contains the keys after a key rotation, of the member whose settings are in dir. The
// parameter authorities contains CA certificates. ok is true if the rotation has replaced at least one of these certificates. Those that it
// has not replaced are included in r.Authorities.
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
	others := slices.DeleteFunc(slices.Clone(had), func(c *x509.Certificate) bool {
		return slices.Contains(r.Replaces, certs.PinOf(c).String())
	})
	r.Authorities = certs.EncodeAuthorities(append(current, others...))
	return r, err == nil && len(others) < len(had)
}

// memberDir returns the settings directory of the local member, if p is stored where the setup of a member puts the machine's
// profile. Otherwise it returns "".
func (p *Profile) memberDir() string {
	switch dir := filepath.Dir(p.Path); {
	case dir == SystemDir:
		return filepath.Dir(dir)
	case filepath.Base(p.Path) == FileInDir:
		return dir
	}
	return ""
}

// replaced returns a copy of p with the CA certificates and the root token from the latest key rotation of the member on this machine. It
// replaces p's token only if that is an earlier root token of this machine.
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

// TokenLoader returns a function that returns the machine's current root token, which changes in a key rotation. It returns nil if p has no
// token, or is not the profile of a member on this machine.
func (p Profile) TokenLoader() func() string {
	if p.memberDir() == "" || p.Token == "" {
		return nil
	}
	return func() string { return p.replaced().Token }
}

// update saves the changed profile p if this process may write its file. If it may not, the file stays outdated, and each process that
// loads it repeats the change in memory.
func (p *Profile) update() {
	if f, err := os.OpenFile(p.Path, os.O_WRONLY, 0); err == nil && f.Close() == nil {
		_ = p.save(atomicfile.Replace) // keeps the mode of the file, so that a group does not lose its access
	}
}

// trust contains the CA certificates that a running process trusts for a profile. They are updated when the profile's file changes, and
// when a member announces new ones.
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

// Reload returns the current content of a profile, or nil if it cannot be read again.
func Reload(path string) *Profile {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // a pipe can be read only once
		return nil
	}
	p, _ := Load(path) // nil after an error
	return p
}

// adopt updates the trusted CA certificates to those that a member has announced in a verified TLS handshake, and saves them in the
// profile.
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
