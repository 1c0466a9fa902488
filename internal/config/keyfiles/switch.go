package keyfiles

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/kv"
)

// CurrentLink is the name of the symbolic link to the files of the current configuration, see
// [Files.Switch].
const CurrentLink = ".current"

// newLink is the temporary name of a new symbolic link, before it is renamed. filesPrefix starts
// the name of each subdirectory that contains the files of one configuration.
const newLink, filesPrefix = ".new-link", ".files-"

// Switch is like [Files.Replace], but replaces all files in one atomic step: after a program has
// opened a file of the new configuration, it cannot open a file of the old one.
//
// Each configuration has its own hidden subdirectory, and the link [CurrentLink] refers to the
// current one. Each visible name in the directory is a symbolic link to the same name below
// CurrentLink. The subdirectory of the previous configuration remains until the next call, because
// a program may still read from it.
func (f *Files) Switch(entries []configfile.Entry, revision kv.Revision) error {
	return f.publish(entries, revision, f.switchLinks)
}

func (f *Files) switchLinks(dir string, names []string, entries []configfile.Entry) error {
	previous, _ := os.Readlink(filepath.Join(dir, CurrentLink)) // empty before the first configuration

	// Remove the symbolic links without a target that a failed call of Switch can have left.
	deleteWhere(dir, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return errors.Is(err, fs.ErrNotExist)
	})
	if previous != "" && hasOnly(dir, previous, names, entries) {
		// The files already have the correct content, so only update their mode and owner.
		// Returning here also keeps the older versions of the files, which an application may still
		// be reading.
		return f.write(filepath.Join(dir, previous), names, entries)
	}
	deleteWhere(dir, func(name string) bool { return strings.HasPrefix(name, filesPrefix) && name != previous })
	next, err := os.MkdirTemp(dir, filesPrefix)
	if err != nil {
		return err
	}
	if err := f.write(next, names, entries); err != nil {
		return errors.Join(err, os.RemoveAll(next))
	}
	retained := map[string]bool{ownerFile: true, revisionFile: true, CurrentLink: true, previous: true, filepath.Base(next): true}
	for _, name := range names {
		// Create a symbolic link NAME -> CurrentLink/NAME for each top-level file or directory. A
		// new link dangles until CurrentLink is switched below.
		if top, _, _ := strings.Cut(name, "/"); !retained[top] {
			retained[top] = true
			if err := setLink(filepath.Join(dir, top), filepath.Join(CurrentLink, top)); err != nil {
				return err
			}
		}
	}
	if err := setLink(filepath.Join(dir, CurrentLink), filepath.Base(next)); err != nil {
		return err
	}
	existing, err := os.ReadDir(dir)
	for _, old := range existing {
		if !retained[old.Name()] {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, old.Name())))
		}
	}
	return err
}

// deleteWhere deletes the entries of dir that the callback selects, to free disk space for
// [Files.Switch]. It ignores errors, because Switch later reports the files that cannot be deleted.
func deleteWhere(dir string, unused func(name string) bool) {
	existing, _ := os.ReadDir(dir)
	for _, e := range existing {
		if unused(e.Name()) {
			_ = os.RemoveAll(filepath.Join(dir, e.Name()))
		}
	}
}

// hasOnly reports whether dir contains exactly the links and files that [Files.Switch] writes for
// the given entries. current is the name of the subdirectory that holds the files.
func hasOnly(dir, current string, names []string, entries []configfile.Entry) bool {
	links := map[string]bool{}
	for i, name := range names {
		top, _, _ := strings.Cut(name, "/")
		links[top] = true
		if data, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !bytes.Equal(data, entries[i].Value) {
			return false
		}
	}
	files := 0
	err := filepath.WalkDir(filepath.Join(dir, current), func(_ string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files++
		}
		return err
	})
	visible, unreadable := os.ReadDir(dir)
	foreign := func(d fs.DirEntry) bool {
		return !ownName(d.Name()) && (!links[d.Name()] || d.Type() != fs.ModeSymlink)
	}
	return err == nil && unreadable == nil && files == len(names) && !slices.ContainsFunc(visible, foreign)
}

// setLink makes path a symbolic link to target. It replaces an existing link in one atomic step.
func setLink(path, target string) error {
	old, err := os.Readlink(path)
	if old == target {
		return nil
	}
	if err != nil { // path does not exist, or Files.Replace has written it
		if err := os.RemoveAll(path); err != nil {
			return err
		}
	}
	temporary := filepath.Join(filepath.Dir(path), newLink)
	if err := errors.Join(os.RemoveAll(temporary), os.Symlink(target, temporary)); err != nil {
		return err
	}
	return os.Rename(temporary, path)
}
