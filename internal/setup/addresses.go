package setup

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/concord-kv/concord/internal/setup/profile"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// ChangeAddrs writes a member's new addresses to its settings file and its client profile. After an
// error, both files are unchanged. The returned function reverts the change.
//
// The last two arguments are the profile's old and new endpoint. If the new one is empty, the
// profile is not changed.
func (l Layout) ChangeAddrs(cluster string, changes Settings, from, to string) (undo func() error, err error) {
	paths := []string{l.ProfileFile(cluster), l.SettingsFile()}
	before := readAll(paths)
	if to != "" {
		err = l.moveProfile(cluster, from, to)
	}
	if err == nil {
		err = l.WriteSettings(changes)
	}
	written := readAll(paths)
	undo = func() (err error) {
		for i, now := range readAll(paths) {
			// Do not revert a file that someone else has modified in the meantime.
			if before[i] != nil && bytes.Equal(now, written[i]) && !bytes.Equal(now, before[i]) {
				err = errors.Join(err, atomicfile.Replace(paths[i], before[i]))
			}
		}
		return err
	}
	if err != nil {
		return nil, errors.Join(err, undo())
	}
	return undo, nil
}

// readAll returns the content of each file, or nil for a file that cannot be read.
func readAll(paths []string) (all [][]byte) {
	for _, path := range paths {
		data, _ := os.ReadFile(path) // the change of the file reports the error
		all = append(all, data)
	}
	return all
}

// moveProfile replaces an old endpoint with a new one in the client profile on this host. It does
// nothing if that profile does not exist.
func (l Layout) moveProfile(cluster, from, to string) error {
	p, err := profile.Load(l.ProfileFile(cluster))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(p.Endpoints, func(addr string) bool { return addr == from || addr == to })
	p.Endpoints = append([]string{to}, others...)
	return p.Save()
}
