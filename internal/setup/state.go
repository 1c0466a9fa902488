package setup

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const (
	stateVersion = 1

	keysDir       = "keys"
	secretFile    = "secret"
	authorityFile = "ca.pem"
	keyFile       = "ca.key"
)

// TokenIDFile is the file in [Layout.KeysDir] with the ID of the root token from the setup. The
// member of a service cannot read the profile, which contains the token.
const TokenIDFile = "token-id"

// State records for which cluster a machine was set up.
type State struct {
	Version int    `json:"version"`
	Cluster string `json:"cluster"`
	// ClusterID is empty until the first member has created its data.
	ClusterID string `json:"cluster_id,omitempty"`
	// First is true if the cluster was created on this machine. Backup is the backup file that was
	// passed to the flag --restore.
	First  bool   `json:"first,omitempty"`
	Backup string `json:"backup,omitempty"`
	// Selection contains the flags, such as --at, that have selected which cluster state to restore
	// from Backup.
	Selection string `json:"selection,omitempty"`
	// JoinToken identifies the join token with which the machine has received its keys. It is no
	// secret.
	JoinToken string `json:"join_token,omitempty"`
	// Pending is nil when all files are written.
	Pending *Pending `json:"pending,omitempty"`
}

// Phase is the progress of the setup of a machine.
type Phase int

// The phases of a machine's setup, in order. A machine that joins an existing cluster skips
// NeedsData.
const (
	Absent     Phase = iota // nothing is stored
	NeedsData               // the state contains the keys, and the first member has not completed its data
	NeedsFiles              // the cluster exists, and [Layout.Finish] has not completed
	Complete
)

// Phase returns how far the setup of the machine has progressed. If s is nil, the result is
// [Absent].
func (s *State) Phase() Phase {
	switch {
	case s == nil:
		return Absent
	case s.Pending == nil:
		return Complete
	case s.ClusterID == "":
		return NeedsData
	}
	return NeedsFiles
}

// Pending contains the keys, settings and profile data that the setup has not yet written to the
// member's files; see [Layout.Finish].
type Pending struct {
	Keys     Keys     `json:"keys"`
	Settings Settings `json:"settings"`
	// NewKeys is true if the cluster's cryptographic keys were generated on this machine.
	NewKeys bool `json:"new_keys,omitempty"`
	// Member is the name of the member, and DataDir its setting data-dir.
	Member  string `json:"member"`
	DataDir string `json:"data_dir"`
	// Token and Endpoints are the root token and the client addresses for the machine's profile.
	Token     string   `json:"token"`
	Endpoints []string `json:"endpoints"`
}

// Keys contains the cluster secret and the certificate authority, which are stored in the keys
// directory.
type Keys struct {
	Secrets      string `json:"secrets"`
	Authorities  string `json:"authorities"`
	AuthorityKey string `json:"authority_key"`
}

// NewKeys creates a cluster secret and a certificate authority (CA). Pass version 1 for a cluster's
// first keys.
func NewKeys(cluster string, version int) (Keys, error) {
	// Put the version number into the CA's name. OpenSSL looks up CAs by name, so a new CA must not
	// reuse the name of an old one.
	authority, err := certs.NewKeys(strings.TrimSuffix(fmt.Sprint(cluster, " authority ", version), " 1"), certs.AuthorityLifetime)
	return Keys{Secrets: secret.New(), Authorities: authority.Authorities, AuthorityKey: authority.Key}, err
}

// Check returns an error if the cluster secret is empty, or if the certificate authority is
// invalid.
func (k *Keys) Check() error {
	if len(textfile.Lines([]byte(k.Secrets))) == 0 {
		return errors.New("the cluster secret is empty")
	}
	_, err := certs.Keys{Authorities: k.Authorities, Key: k.AuthorityKey}.Authority()
	return err
}

// LoadState reads the file that records how this machine was set up as a member. It returns nil if
// the machine was not set up.
func (l Layout) LoadState() (*State, error) {
	data, err := os.ReadFile(l.StateFile())
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	s := new(State)
	if err := json.Unmarshal([]byte(textfile.Decode(data)), s); err != nil || s.Version != stateVersion {
		return nil, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "%s is damaged, or a newer version has written it", l.StateFile()),
			"start the member with 'concord serve --config "+l.SettingsFile()+"' or its service, which do not need this file")
	}
	return s, nil
}

// SaveState replaces the state atomically.
func (l Layout) SaveState(s *State) error {
	s.Version = stateVersion
	data, err := json.MarshalIndent(s, "", "  ")
	if err != nil {
		return err
	}
	if err := vfs.OS().MkdirAll(l.Dir); err != nil {
		return err
	}
	return atomicfile.ReplaceSecret(l.StateFile(), append(data, '\n'))
}

// HasKeys reports whether the directory for the member's cryptographic keys contains any file.
func (l Layout) HasKeys() (bool, error) {
	entries, err := os.ReadDir(l.KeysDir())
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return len(entries) > 0, err
}

// ReadKeys returns the keys that the operator has copied into the keys directory. If a rotation on
// this machine has replaced them, it returns the newer keys.
func (l Layout) ReadKeys() (Keys, error) {
	dir := l.KeysDir()
	authority, err := certs.ReadKeys(dir)
	if _, replaced := profile.ReadReplacement(l.Dir, authority.Authorities); replaced {
		dir = profile.RotatedKeysDir(l.Dir)
		authority, err = certs.ReadKeys(dir)
	}
	secrets, secretErr := os.ReadFile(filepath.Join(dir, secretFile))
	keys := Keys{strings.Join(textfile.Lines(secrets), "\n"), authority.Authorities, authority.Key}
	if err = errors.Join(err, secretErr); err == nil {
		err = keys.Check()
	}
	if err != nil {
		return keys, kv.WithNextStep(kv.Errorf(kv.FailedPrecondition, "cannot use the keys in %s: %w", dir, err),
			"put back the files secret, ca.pem and ca.key, or empty the directory to create new keys")
	}
	return keys, nil
}

// CheckWritable returns an error if the setup could not write the member's settings, keys or data
// directory. It deletes the temporary files with which it tests this.
func (l Layout) CheckWritable(dataSetting string) error {
	for _, dir := range []string{l.Dir, l.KeysDir(), l.DataDir(dataSetting, "", "")} {
		for filepath.Dir(dir) != dir {
			if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
				break
			}
			dir = filepath.Dir(dir)
		}
		f, err := os.CreateTemp(dir, ".concord-check-*")
		if err == nil {
			_, err = f.Write(make([]byte, 16<<10)) // more than all files, to detect a full disk
			err = errors.Join(err, f.Close(), os.Remove(f.Name()))
		}
		if cause := (*fs.PathError)(nil); errors.As(err, &cause) {
			return fmt.Errorf("cannot write to %s: %w", dir, cause.Err)
		}
	}
	_, err := l.editedSettings(nil)
	return err
}

// Finish completes the setup of a machine. It writes the cryptographic keys, the settings and the
// client profile from s.Pending to their files. It then clears s.Pending and saves s.
func (l Layout) Finish(s *State) error {
	p := s.Pending
	if err := l.writeKeys(&p.Keys, p.Token); err != nil {
		return err
	}
	if err := l.WriteSettings(p.Settings); err != nil {
		return err
	}
	if err := l.MakeDir(l.DataDir(p.DataDir, s.Cluster, p.Member)); err != nil {
		return err
	}
	own := profile.Profile{
		Path: l.ProfileFile(s.Cluster), Cluster: s.Cluster, ClusterID: s.ClusterID, Endpoints: p.Endpoints,
		Authorities: p.Keys.Authorities, ServerName: certs.MemberName, Token: p.Token,
		EndpointOrder: string(client.PreferFirstOrder), // the first endpoint is the member on this machine
	}
	if err := l.keepOtherProfile(s); err != nil {
		return err
	}
	if err := own.Save(); err != nil {
		return err
	}
	s.Pending = nil
	return l.SaveState(s)
}

func (l Layout) writeKeys(k *Keys, token string) error {
	id, err := kv.ParseSecretToken(token)
	if err != nil {
		return err
	}
	if err := l.MakeDir(l.KeysDir()); err != nil {
		return err
	}
	files := map[string]string{
		secretFile: k.Secrets + "\n", authorityFile: k.Authorities, keyFile: k.AuthorityKey, TokenIDFile: id.String() + "\n",
	}
	for name, text := range files {
		path := filepath.Join(l.KeysDir(), name)
		if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file; replace it with a copy of its content, and repeat the command", path)
		}
		if err := atomicfile.ReplaceSecret(path, []byte(text)); err != nil {
			return err
		}
	}
	if err := l.GiveToService(l.KeysDir()); err != nil {
		return err
	}
	return l.setAsideRotatedKeys()
}

// setAsideRotatedKeys renames the directory with the keys that earlier key rotations have created.
// The member then uses the keys in [Layout.KeysDir] again.
func (l Layout) setAsideRotatedKeys() error {
	dir := profile.RotatedKeysDir(l.Dir)
	if _, err := os.Lstat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := os.RemoveAll(dir + ".old"); err != nil {
		return err
	}
	if err := os.Rename(dir, dir+".old"); err != nil {
		return err
	}
	return vfs.OS().SyncDir(filepath.Dir(dir))
}

// keepOtherProfile renames an existing client profile if it belongs to another cluster with the
// same name. Overwriting that file could destroy the only copy of a token.
func (l Layout) keepOtherProfile(s *State) error {
	old, err := profile.Load(l.ProfileFile(s.Cluster))
	if errors.Is(err, fs.ErrNotExist) || err == nil && old.ClusterID == s.ClusterID {
		return nil
	}
	path := l.ProfileFile(s.Cluster)
	return os.Rename(path, fmt.Sprintf("%s.replaced-%d", path, time.Now().Unix()))
}
