package rotation

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/text/textfile"
)

const (
	stateFormat = 1
	stateFile   = "state.json"
	secretFile  = "secret"
)

// Files manages the files that hold a machine's cluster secret and certificate authority.
//
// The original files are in a directory that is read-only for the running member. A key rotation
// therefore saves the new secrets in the file state.json of a second directory. All other files
// there are generated from state.json.
type Files struct {
	disk           vfs.FS // for the directory rotated
	first, rotated string
	state          atomic.Pointer[state] // nil before the first rotation
}

// OpenFiles gives access to a machine's cluster secret and certificate authority. keysDir is the
// directory in which the machine's setup has stored them.
func OpenFiles(keysDir string) (*Files, error) { return openFiles(vfs.OS(), keysDir) }

func openFiles(disk vfs.FS, keysDir string) (*Files, error) {
	f := &Files{disk: disk, first: keysDir, rotated: profile.RotatedKeysDir(filepath.Dir(keysDir))}
	path := filepath.Join(f.rotated, stateFile)
	data, err := vfs.ReadFile(disk, path)
	if errors.Is(err, fs.ErrNotExist) {
		return f, nil
	}
	if err != nil {
		return nil, err
	}
	s := new(state)
	// Do not return the error of json.Unmarshal, because it could quote a secret from the file.
	if json.Unmarshal(data, s) != nil || s.Format != stateFormat || len(s.Secrets) == 0 {
		return nil, fmt.Errorf("%s is damaged, or a newer version has written it; join the cluster again with a new join token", path)
	}
	f.state.Store(s)
	return f, f.derive(s) // completes a change that a crash has interrupted
}

// Dir returns the directory that contains the current files secret, ca.pem and ca.key.
func (f *Files) Dir() string {
	if f.state.Load() == nil {
		return f.first
	}
	return f.rotated
}

// SecretFile returns the path of the current cluster secret.
func (f *Files) SecretFile() string { return filepath.Join(f.Dir(), secretFile) }

// Closed reports whether the member must refuse join requests because an emergency key rotation
// (--now) is running. Such a rotation follows a theft of the cluster's keys. By joining now, the
// thief would receive the new cluster secret.
func (f *Files) Closed() bool {
	s := f.state.Load()
	return s != nil && s.Next.Version.Now && s.Phase < authorityRetired
}

// load returns the state of this member's key rotation. Before the first rotation, the result
// contains only the cluster secrets and the certificate authority from the member's initial setup.
func (f *Files) load() (state, error) {
	if s := f.state.Load(); s != nil {
		return *s, nil
	}
	secrets, authority, err := readKeys(f.SecretFile(), f.first)
	return state{Format: stateFormat, Secrets: secrets, Authority: authority}, err
}

func readKeys(secretPath, authorityDir string) (secrets []string, authority certs.Keys, err error) {
	data, err := os.ReadFile(secretPath)
	if err == nil {
		authority, err = certs.ReadKeys(authorityDir)
	}
	return textfile.Lines(data), authority, err
}

func (f *Files) save(s state) error {
	data, err := json.Marshal(s)
	if err != nil {
		return err
	}
	if err := f.disk.MkdirAll(f.rotated); err != nil {
		return err
	}
	if err := f.write(stateFile, string(data)); err != nil {
		return err
	}
	if err := f.derive(&s); err != nil {
		return err
	}
	f.state.Store(&s)
	return nil
}

// derive regenerates files from s, the content of state.json. It writes the member's secret and CA
// files, and the [profile.Replacement] that updates the connection profiles on this machine.
func (f *Files) derive(s *state) error {
	// An interrupted change may have left state.json unsynced, so sync it before using it. A power
	// failure could otherwise return this member to an old secret that the others already reject.
	if err := f.disk.SyncDir(f.rotated); err != nil {
		return err
	}
	login, err := json.Marshal(profile.Replacement{Authorities: s.Authority.Authorities, Token: s.Token, Replaces: s.Replaced})
	if err != nil {
		return err
	}
	// Write ca.key before ca.pem. With this order, ca.pem always contains the certificate that
	// matches ca.key, even between the two writes.
	for _, file := range [][2]string{
		{profile.ReplacementFile, string(login)}, {"ca.key", s.Authority.Key}, {"ca.pem", s.Authority.Authorities},
		{secretFile, strings.Join(s.Secrets, "\n") + "\n"},
	} {
		if err := f.write(file[0], file[1]); err != nil {
			return err
		}
	}
	return nil
}

// write replaces a file in the directory f.rotated. It skips the write if the content is unchanged,
// so that a member can start with a full disk.
func (f *Files) write(name, text string) error {
	path := filepath.Join(f.rotated, name)
	if old, err := vfs.ReadFile(f.disk, path); err == nil && string(old) == text {
		return nil
	}
	return vfs.ReplaceFile(f.disk, path, []byte(text))
}

func newRing(cluster string, secrets ...string) (*secret.Ring, error) {
	return secret.NewRing(cluster, strings.Join(secrets, "\n"))
}

// authorityIDs returns a short ID for each CA certificate: the first 8 characters of the hash of
// its public key.
func authorityIDs(all []*x509.Certificate) (ids []string) {
	for _, cert := range all {
		ids = append(ids, certs.PinOf(cert).String()[:8])
	}
	return ids
}
