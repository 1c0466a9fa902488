// Package profile reads and writes profiles. A profile is a JSON file with the addresses of a
// cluster, the certificates that identify it, and the credentials of a caller.
package profile

import (
	"cmp"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/concord-kv/concord/internal/setup/certs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/sys/envvar"
	"github.com/concord-kv/concord/internal/text/textfile"
	"github.com/concord-kv/concord/kv"
)

const (
	// SystemDir contains the profiles of root.
	SystemDir = "/etc/concord/profiles"
	// FileInDir is the file name of the client profile that is stored in a member's directory.
	FileInDir = "profile.json"

	version   = 1
	extension = ".json"
	maxBytes  = 1 << 20
)

// Profile contains what a client needs to connect to a cluster: addresses, trusted certificates and
// credentials. It never contains a password.
type Profile struct {
	Version   int      `json:"version"`
	Cluster   string   `json:"cluster"`
	ClusterID string   `json:"cluster_id"`
	Endpoints []string `json:"endpoints"`
	// EndpointOrder is the order in which clients try the endpoints; see client.EndpointOrder.
	EndpointOrder string `json:"endpoint_order,omitempty"`
	// Authorities contains the trusted CA certificates in PEM format. If it is empty, the system's
	// CAs are used.
	Authorities string `json:"authorities,omitempty"`
	ServerName  string `json:"server_name,omitempty"`
	Token       string `json:"token,omitempty"`
	User        string `json:"user,omitempty"`
	JWTSource   string `json:"jwt_source,omitempty"`
	// Cert and Key are the paths of a client certificate and its key.
	Cert string `json:"tls_cert,omitempty"`
	Key  string `json:"tls_key,omitempty"`

	// Name identifies the profile in messages to the user. Path is the absolute path of the
	// profile's file.
	Name string `json:"-"`
	Path string `json:"-"`

	original *Profile // the unchanged result of Load, or nil
}

// Dir returns the directory with the profiles of this user.
func Dir() (string, error) {
	if dir := os.Getenv(envvar.ProfileDir); dir != "" {
		return filepath.Abs(dir)
	}
	if os.Geteuid() == 0 {
		return SystemDir, nil
	}
	base := os.Getenv("XDG_CONFIG_HOME")
	if !filepath.IsAbs(base) { // the XDG Base Directory Specification declares a relative path invalid
		home, err := os.UserHomeDir()
		if err != nil {
			return "", fmt.Errorf("find the directory of the profiles: %w; set %s", err, envvar.ProfileDir)
		}
		base = filepath.Join(home, ".config")
	}
	return filepath.Join(base, "concord", "profiles"), nil
}

// Names returns the sorted names of the current user's profiles. It returns nil if the profile
// directory is missing or unreadable.
func Names() (names []string) {
	dir, err := Dir()
	if err != nil {
		return nil
	}
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if name, ok := strings.CutSuffix(e.Name(), extension); ok && !e.IsDir() && CheckName(name) == nil {
			names = append(names, name)
		}
	}
	return names
}

// CheckName returns an error if a profile cannot have this name.
func CheckName(name string) error {
	if name == "" || len(name) > 200 || name[0] == '.' || isPath(name) ||
		strings.ContainsFunc(name, func(r rune) bool { return unicode.IsSpace(r) || !unicode.IsPrint(r) }) {
		return kv.Errorf(kv.InvalidArgument, "invalid profile name %q: use letters, digits and dashes", name)
	}
	return nil
}

func isPath(name string) bool {
	return strings.ContainsAny(name, `/\`) || strings.HasSuffix(name, extension)
}

// PathOf returns the path of a profile's file. The argument is normally a profile name. If it
// contains a slash or ends with .json, it is a path instead: either the file itself or a member's
// directory.
func PathOf(name string) (string, error) {
	if isPath(name) {
		if info, err := os.Stat(name); err == nil && info.IsDir() {
			name = filepath.Join(name, FileInDir)
		}
		return filepath.Abs(name)
	}
	dir, err := Dir()
	return filepath.Join(dir, name+extension), cmp.Or(CheckName(name), err)
}

// Default returns the name of the default profile. The environment variable [envvar.Profile]
// selects it. Without that variable, Default returns the only existing profile, "" if there is
// none, or an error if there are several.
func Default() (string, error) {
	if name := os.Getenv(envvar.Profile); name != "" {
		return name, nil
	}
	names := Names()
	if len(names) > 1 {
		return "", kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "there are several profiles: %s; nothing was done", strings.Join(names, ", ")),
			"select one with --profile NAME or "+envvar.Profile)
	}
	return strings.Join(names, ""), nil
}

// Errors of [Load].
var (
	ErrNotFound = errors.New("cannot find the profile")
	ErrInvalid  = errors.New("invalid profile")
)

// Load reads a profile, given its name or path; see [PathOf]. It fails if other users can access
// the file. If the file does not exist, the error wraps [fs.ErrNotExist].
//
// After a key rotation on this machine, Load also updates the profile's token and CA certificates;
// see [Replacement].
func Load(name string) (*Profile, error) {
	path, err := PathOf(name)
	if err != nil {
		return nil, err
	}
	data, err := readFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "%w", fmt.Errorf("%w %s: %w", ErrNotFound, name, err)),
			"check the name, and the variable "+envvar.Profile)
	}
	if err != nil {
		return nil, fmt.Errorf("read the profile %s: %w", name, err)
	}
	p := &Profile{Name: name, Path: path}
	if err := p.decode(data); err != nil {
		return nil, kv.WithNextStep(kv.Errorf(kv.InvalidArgument, "%w", fmt.Errorf("%w %s: %w", ErrInvalid, path, err)),
			"correct the file, or delete it")
	}
	if current := p.replaced(); current.Token != p.Token || current.Authorities != p.Authorities {
		*p = current
		p.update()
	}
	p.original = new(*p)
	p.Endpoints = slices.Clone(p.Endpoints)
	return p, nil
}

// Original returns the settings that were in the profile's file when [Load] read it. Compare p with
// them to find the fields that a flag or the caller has overridden. If p was not loaded from
// p.Path, Original reads that file now, and returns nil if this fails.
func (p *Profile) Original() *Profile {
	if p.original != nil && p.original.Path == p.Path {
		return p.original
	}
	return Reload(p.Path)
}

func readFile(path string) ([]byte, error) {
	if err := certs.CheckSecretFile(path); err != nil {
		return nil, err
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, maxBytes+1))
}

func (p *Profile) decode(data []byte) error {
	if len(data) > maxBytes {
		return errors.New("it is larger than 1 MiB")
	}
	if err := json.Unmarshal([]byte(textfile.Decode(data)), p); err != nil {
		return err
	}
	switch {
	case p.Version != version:
		return fmt.Errorf("it has the version %d, but this program supports only %d", p.Version, version)
	case len(p.Endpoints) == 0:
		return errors.New("endpoints is empty")
	case p.ID() == 0:
		return errors.New("cluster_id must be the hexadecimal ID of the cluster")
	}
	return nil
}

// ID returns the cluster ID, or 0 if it is invalid.
func (p *Profile) ID() kv.ClusterID {
	id, err := strconv.ParseUint(p.ClusterID, 16, 64)
	if err != nil {
		return 0
	}
	return kv.ClusterID(id)
}

// Save replaces the file p.Path atomically. Only its owner can access it.
func (p *Profile) Save() error { return p.save(atomicfile.ReplaceSecret) }

func (p *Profile) save(replace func(path string, data []byte) error) error {
	p.Version = version
	data, err := json.MarshalIndent(p, "", "  ")
	if err == nil {
		err = os.MkdirAll(filepath.Dir(p.Path), 0o700)
	}
	if err == nil {
		err = replace(p.Path, append(data, '\n'))
	}
	if err != nil {
		return fmt.Errorf("save the profile: %w", err)
	}
	return nil
}

// TLS returns a function that creates the TLS configuration for each new connection. That function
// picks up changed client and CA certificates. TLS returns nil if the profile has no TLS settings.
func (p *Profile) TLS() (func() *tls.Config, error) {
	if p.Authorities == "" && p.ServerName == "" && p.Cert == "" && p.Key == "" {
		return nil, nil
	}
	source, err := certs.Open(certs.Files{Cert: p.Cert, Key: p.Key}, nil)
	if err != nil {
		return nil, err
	}
	var trusted *trust
	if p.Authorities != "" {
		trusted = &trust{path: p.Path, inFile: p.Authorities}
		if trusted.current, err = certs.ParseCertificates(p.Authorities); err != nil {
			return nil, kv.Errorf(kv.InvalidArgument, "invalid profile %s: authorities %w", p.Path, err)
		}
		// Do not reload the CA certificates from the profile's file if that file is unreadable, or
		// if a flag has overridden them.
		if saved := p.Original(); saved == nil || saved.Authorities != p.Authorities {
			trusted.path = ""
		}
	}
	serverName := p.ServerName
	return func() *tls.Config {
		cfg := source.Client()
		cfg.ServerName = serverName
		if trusted == nil {
			return cfg
		}
		cfg.RootCAs = trusted.roots()
		if verify := cfg.VerifyConnection; serverName == certs.MemberName {
			cfg.VerifyConnection = func(state tls.ConnectionState) error {
				trusted.adopt(&state)
				return verify(state)
			}
		}
		return cfg
	}, nil
}
