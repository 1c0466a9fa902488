// Package setup turns a machine into a member, for 'concord init --start' and 'concord join'. It
// writes the member's files and starts its service.
//
// An interrupted setup can be repeated, because the first step saves all necessary data in one
// file; see [State]. The last step removes the secrets from that file.
package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// The directories and the user that the Linux packages of Concord use.
const (
	serviceDir     = "/etc/concord"
	serviceDataDir = "/var/lib/concord"
	serviceUser    = "concord"
)

// Layout describes where the files of a member are.
type Layout struct {
	// Dir is the absolute path of the directory that contains the member's settings file, its setup
	// state and its keys directory.
	Dir string
	// Service is true if the member runs as a systemd service. Without systemd, Dir also contains
	// the member's data and the client profile.
	Service bool

	uid, gid int // of the service
}

// InDirectory returns the file locations of a member that keeps its files in dir, and runs in the
// foreground instead of as a systemd service.
func InDirectory(dir string) (Layout, error) {
	dir, err := filepath.Abs(dir)
	return Layout{Dir: dir}, err
}

// OfService returns the file locations of a member that runs as the systemd service from Concord's
// Linux packages. It returns an error if this process cannot set up that service.
func OfService() (l Layout, err error) {
	if _, err := os.Stat("/run/systemd/system"); err != nil { // see sd_booted(3)
		return l, errors.New("this machine does not run systemd")
	}
	if os.Geteuid() != 0 {
		return l, errors.New("only root can set up the service")
	}
	u, err := user.Lookup(serviceUser)
	if err != nil {
		return l, errors.New("the package of Concord is not installed")
	}
	l = Layout{Dir: serviceDir, Service: true}
	if l.uid, err = strconv.Atoi(u.Uid); err == nil {
		l.gid, err = strconv.Atoi(u.Gid)
	}
	return l, err
}

// SettingsFile returns the path of the settings of the member.
func (l Layout) SettingsFile() string { return filepath.Join(l.Dir, "concord.yaml") }

// ServiceSettingsOf returns the settings file of the service if dataDir is in the service's default
// place for data, and otherwise "".
func ServiceSettingsOf(dataDir string) string {
	dataDir, _ = filepath.Abs(dataDir) // after an error, Rel fails
	below, err := filepath.Rel(serviceDataDir, dataDir)
	if err != nil || !filepath.IsLocal(below) {
		return ""
	}
	file := Layout{Dir: serviceDir}.SettingsFile()
	if _, err := os.Stat(file); err != nil { // a container uses the same place without this file
		return ""
	}
	return file
}

// StateFile returns the path of the [State].
func (l Layout) StateFile() string { return filepath.Join(l.Dir, "setup.json") }

// KeysDir returns the directory that contains the cluster secret and the certificate authority.
func (l Layout) KeysDir() string { return filepath.Join(l.Dir, keysDir) }

// ProfileFile returns the path of the machine's profile.
func (l Layout) ProfileFile(cluster string) string {
	if l.Service {
		return filepath.Join(l.Dir, filepath.Base(profile.SystemDir), cluster+".json")
	}
	return filepath.Join(l.Dir, profile.FileInDir)
}

// Resolve returns the absolute form of a path in the settings. A relative path is relative to
// l.Dir.
func (l Layout) Resolve(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(l.Dir, path)
}

// KeySettings returns the settings with the paths of the cluster secret and the certificate
// authority. Unless systemd runs the member, the paths are relative, so that the member's directory
// can be moved.
func (l Layout) KeySettings() Settings {
	dir := keysDir
	if l.Service {
		dir = l.KeysDir()
	}
	return Settings{{"secret-file", []string{filepath.Join(dir, secretFile)}}, {"tls-authority", []string{dir}}}
}

// DataDir returns the data directory of a member. setting is the value of data-dir, or empty.
func (l Layout) DataDir(setting, cluster, member string) string {
	if setting == "" {
		return filepath.Join(serviceDataDir, cluster, member)
	}
	return l.Resolve(setting)
}

// CheckNoData returns an error if the data directory already contains the data of a member. The
// argument is the configured data directory, or "" for the default; see [Layout.DataDir].
func (l Layout) CheckNoData(setting string) error {
	dirs := []string{l.Resolve(setting)}
	if setting == "" {
		direct, _ := filepath.Glob(filepath.Join(serviceDataDir, "*")) // the patterns are valid
		nested, _ := filepath.Glob(filepath.Join(serviceDataDir, "*", "*"))
		dirs = append(append(direct, nested...), serviceDataDir)
	}
	for _, dir := range dirs {
		if info, err := os.Stat(dir); setting == "" && (err != nil || !info.IsDir()) {
			continue
		}
		if started, err := backup.Started(dir); err != nil {
			return err
		} else if started {
			return Occupied(dir + " contains the data of a member")
		}
	}
	return nil
}

// SetAsideIdentity empties dir for a restore, by moving its files away. Use it only if the member
// was started but never joined a cluster, so that dir contains no cluster data.
func SetAsideIdentity(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, memberfile.Name)); err != nil {
		return nil // the restore reports other problems
	}
	_, err := datadir.SetAside(vfs.OS(), dir)
	return err
}

// Occupied returns the error for a directory that contains files of another cluster. what describes
// these files.
func Occupied(what string) error {
	return kv.WithNextStep(kv.Errorf(kv.Exists, "%s; nothing was changed", what),
		"if these files are not needed any more, stop their member and move them away; otherwise use another directory or machine")
}

// MakeDir durably creates a directory with its parents. If systemd runs the member, the service's
// user becomes the owner of the new directories.
func (l Layout) MakeDir(dir string) error {
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := l.MakeDir(filepath.Dir(dir)); err != nil {
		return err
	}
	if err := vfs.OS().MkdirAll(dir); err != nil {
		return err
	}
	return l.GiveToService(dir)
}

// GiveToService makes the user of Concord's systemd service the owner of dir and its content. It
// does not follow symbolic links in dir. It does nothing if the member does not run as that
// service.
func (l Layout) GiveToService(dir string) error {
	if !l.Service {
		return nil
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	err = fs.WalkDir(root.FS(), ".", func(name string, _ fs.DirEntry, err error) error {
		return errors.Join(err, root.Lchown(name, l.uid, l.gid))
	})
	if err != nil {
		return fmt.Errorf("give %s to the user %s: %w", dir, serviceUser, err)
	}
	return nil
}
