package keyfiles

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	slashpath "path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/concord-kv/concord/internal/config/configfile"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// ownerFile marks a directory whose content [Files.Replace] may delete.
const ownerFile, ownerText = ".concord-run", "'concord run --files' replaces all files in this directory.\n"

// revisionFile records which store revision the files in a directory come from, and a hash of their
// keys and values. Writers also use it to lock the directory.
const revisionFile = ".concord-revision"

// stagingDir contains the changed files until all of them are written.
const stagingDir = ".concord-staged"

// ownName reports whether name is reserved for the internal files that [Files] keeps in its
// directory.
func ownName(name string) bool {
	name = strings.ToLower(name)
	return name == CurrentLink || name == newLink || strings.HasPrefix(name, ".concord-") || strings.HasPrefix(name, filesPrefix)
}

// Files stores configuration keys in a local directory, one file per key, for an application to
// read. Each file is named after its key, if the operating system allows that name.
type Files struct {
	// Dir is the path of the directory. If it exists, it must be empty or have been written by
	// [Files]. Otherwise the error is [ErrNotEmpty].
	Dir string
	// Access sets the mode and the owner of the files. By default, only the current user can read
	// them.
	Access atomicfile.Access

	seen   string   // the content of revisionFile before the last read
	source string   // the argument of Claim
	marker *os.File // the locked ownerFile; nil without a claim
}

// Names converts the key of each entry to a slash-separated file path. It returns a
// [configfile.KeyError] if a key cannot be converted.
func (*Files) Names(entries []configfile.Entry) ([]string, error) {
	return localNames(keysOf(entries), runtime.GOOS)
}

// Claim reserves the directory of f for this process, until release() is called. The string
// "source" describes where the files come from. Processes that pass the same string can share the
// directory.
func (f *Files) Claim(source string) (release func() error, err error) {
	dir, err := f.own()
	if err != nil {
		return nil, err
	}
	f.source = source
	if err := f.hold(dir); err != nil {
		return nil, err
	}
	return func() error {
		marker := f.marker
		f.marker = nil
		return marker.Close()
	}, nil
}

// hold claims dir for this process by locking the file [ownerFile] in it. It then releases the lock
// that f held before.
func (f *Files) hold(dir string) error {
	marker, err := claim(filepath.Join(dir, ownerFile), ownerText+f.source+"\n")
	if errors.Is(err, ErrInUse) {
		err = fmt.Errorf("%s is %w: another 'concord run' writes it with other prefixes, other flags or another cluster", f.Dir, err)
	}
	if err != nil {
		return err
	}
	if f.marker != nil {
		_ = f.marker.Close() // only its lock was in use
	}
	f.marker = marker
	return nil
}

// BeforeRead remembers the revision of the files on disk. Call it before reading keys from the
// store. If another process writes newer files in the meantime, f then notices and does not
// overwrite them.
func (f *Files) BeforeRead() {
	data, _ := os.ReadFile(filepath.Join(f.Dir, revisionFile)) // missing before the first write
	f.seen = string(data)
}

// errOutdated means that the files in the directory do not contain the expected keys and values.
var errOutdated = errors.New("the files have other entries")

// Outdated reports whether another process has overwritten the files with stale data, so that they
// must be written again. [Files.BeforeRead] must be called first.
//
// If the files match the entries, Outdated saves the given revision in their directory. A process
// that has read an older revision then leaves the files alone.
func (f *Files) Outdated(entries []configfile.Entry, revision kv.Revision) bool {
	return errors.Is(f.publish(entries, revision, nil), errOutdated) // the next write reports other errors
}

func hashOf(entries []configfile.Entry) string {
	h := sha256.New()
	for _, e := range entries {
		fmt.Fprintf(h, "%q %d %s", e.Key, len(e.Value), e.Value)
	}
	return fmt.Sprintf("%x\n", h.Sum(nil))
}

// publish locks the directory against other processes, and calls write() to store the entries as
// files. If write is nil, publish instead checks that the files are up to date.
func (f *Files) publish(entries []configfile.Entry, revision kv.Revision, write func(string, []string, []configfile.Entry) error) error {
	names, err := f.Names(entries)
	if err != nil {
		return err
	}
	dir, err := f.own()
	if err == nil && f.marker != nil && !holds(f.marker, filepath.Join(dir, ownerFile)) { // the directory was deleted or replaced
		err = f.hold(dir)
	}
	if err != nil {
		return err
	}
	lock, err := os.OpenFile(filepath.Join(dir, revisionFile), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	lockExclusive(lock)
	current, err := io.ReadAll(lock)
	currentRevision, currentHash, _ := strings.Cut(string(current), "\n")
	mine, hash := fmt.Sprintf("%020d", revision), hashOf(entries) // with leading zeros, revisions can be compared as text
	switch {
	// Leave the files alone if another process has changed them since BeforeRead and their revision
	// is higher than ours. Unchanged files with a higher revision may date from before a restore,
	// which can lower the cluster's revision.
	case err != nil || string(current) != f.seen && currentRevision > mine:
		return err
	case write != nil:
		err = write(dir, names, entries)
	case currentHash != hash:
		err = errOutdated
	}
	if err != nil {
		return err
	}
	f.seen = mine + "\n" + hash
	_, err = lock.WriteAt([]byte(f.seen), 0)
	return err
}

// Replace makes the files equal to the entries, and deletes all other files. It writes all changed
// files before it deletes an old one, so a full disk leaves the old files intact. A running program
// could see a mix of old and new files; [Files.Switch] avoids that.
func (f *Files) Replace(entries []configfile.Entry, revision kv.Revision) error {
	return f.publish(entries, revision, f.replace)
}

// CheckSpace returns an error if the disk is too full for [Files.Replace]. It writes temporary
// copies of the changed files.
func (f *Files) CheckSpace(entries []configfile.Entry) error {
	names, err := f.Names(entries)
	if err != nil {
		return err
	}
	lock, err := os.OpenFile(filepath.Join(f.Dir, revisionFile), os.O_RDWR, 0)
	if err != nil {
		return nil // Replace creates a missing directory, and reports any other error
	}
	defer lock.Close()
	lockExclusive(lock)
	defer os.RemoveAll(filepath.Join(f.Dir, stagingDir))
	_, err = f.stage(f.Dir, names, entries)
	return err
}

// stage writes the changed files to the subdirectory stagingDir, and returns their paths relative
// to dir. The caller must hold the lock of dir, and must remove stagingDir afterwards.
func (f *Files) stage(dir string, names []string, entries []configfile.Entry) (staged []string, _ error) {
	if err := os.RemoveAll(filepath.Join(dir, stagingDir)); err != nil { // left by a crash
		return nil, err
	}
	var changed []configfile.Entry
	for i, name := range names {
		if !f.canKeep(filepath.Join(dir, filepath.FromSlash(name)), entries[i].Value) {
			staged, changed = append(staged, stagingDir+"/"+name), append(changed, entries[i])
		}
	}
	return staged, f.write(dir, staged, changed)
}

// canKeep reports whether the file at path already has the given content and a suitable owner, so
// that it needs no rewrite. An earlier run may have set another owner.
func (f *Files) canKeep(path string, value []byte) bool {
	old, err := os.ReadFile(path)
	return err == nil && bytes.Equal(old, value) && f.Access.HasDefaultOwner(path)
}

func (f *Files) replace(dir string, names []string, entries []configfile.Entry) error {
	defer os.RemoveAll(filepath.Join(dir, stagingDir))
	staged, err := f.stage(dir, names, entries)
	if err == nil { // delete old files before the move, because a new directory can have the name of an old file
		err = deleteOthers(dir, slices.Concat(names, staged))
	}
	if err == nil && len(staged) > 0 {
		err = moveInto(filepath.Join(dir, stagingDir), dir)
	}
	if err != nil {
		return err
	}
	return f.write(dir, names, entries) // sets the access of unchanged files, and replaces the links of Switch
}

// moveInto moves a file or directory. If the destination is an existing directory, it merges the
// source's content into it.
func moveInto(from, to string) error {
	if info, err := os.Lstat(to); err != nil || !info.IsDir() {
		return posix.Rename(from, to)
	}
	children, err := os.ReadDir(from)
	for i := 0; err == nil && i < len(children); i++ {
		err = moveInto(filepath.Join(from, children[i].Name()), filepath.Join(to, children[i].Name()))
	}
	return err
}

// write creates missing files, atomically replaces outdated ones, and sets the mode and the owner
// of all.
func (f *Files) write(dir string, names []string, entries []configfile.Entry) error {
	// The loop below sets the mode of each directory that is not yet in the map "prepared". Make it
	// skip stagingDir, because setting the mode would clear that directory's inherited setgid bit.
	access, prepared := f.Access, map[string]bool{stagingDir: true}
	// Always set a mode, because an existing file can have another mode from an earlier run.
	access.Mode = cmp.Or(access.Mode, new(fs.FileMode(0o600)))
	for i, name := range names {
		path := filepath.Join(dir, filepath.FromSlash(name))
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		for parent := name; err == nil && parent != "."; {
			parent = slashpath.Dir(parent)
			if !prepared[parent] {
				prepared[parent], err = true, directoryAccess(f.Access).Set(filepath.Join(dir, filepath.FromSlash(parent)))
			}
		}
		if err != nil {
			return err
		}
		if f.canKeep(path, entries[i].Value) {
			err = access.Set(path)
		} else {
			err = atomicfile.Write(path, atomicfile.Options{Access: access, NoSync: true}, atomicfile.Bytes(entries[i].Value))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// own creates f.Dir if needed, and marks it as managed by Concord with the file [ownerFile]. It
// returns the directory's path with symlinks resolved.
func (f *Files) own() (string, error) {
	dir := f.Dir
	if resolved, err := filepath.EvalSymlinks(dir); err == nil { // otherwise dir does not exist
		dir = resolved
	}
	if err := checkParents(f.Dir, filepath.Dir(resolve(dir))); err != nil {
		return "", err
	}
	owner := filepath.Join(dir, ownerFile)
	_, err := os.Stat(owner)
	if errors.Is(err, fs.ErrNotExist) {
		if err = createEmpty(dir, f.Access); err == nil {
			err = touch(owner)
		}
	}
	if err != nil {
		return "", err
	}
	return dir, directoryAccess(f.Access).Set(dir)
}

// createEmpty creates dir if it does not exist. If dir contains any file, also a hidden one, the
// error is [ErrNotEmpty].
func createEmpty(dir string, access atomicfile.Access) error {
	mode := cmp.Or(directoryAccess(access).Mode, new(fs.FileMode(0o700))) // also for new parents
	if err := os.MkdirAll(dir, *mode); err != nil {
		return err
	}
	existing, err := os.ReadDir(dir)
	// Accept a non-empty directory only if it contains Concord's marker file (ownerFile). A
	// concurrent Concord process may have just created that file.
	if err == nil && len(existing) > 0 && !exists(filepath.Join(dir, ownerFile)) {
		err = fmt.Errorf("%s contains %q: %w", dir, existing[0].Name(), ErrNotEmpty)
	}
	return err
}

func keysOf(entries []configfile.Entry) []string {
	keys := make([]string, len(entries))
	for i := range entries {
		keys[i] = entries[i].Key
	}
	return keys
}

func deleteOthers(dir string, names []string) error {
	retained := map[string]bool{".": true}
	files := map[string]bool{}
	for _, name := range names {
		files[name] = true
		for end := len(name); end > 0; end = strings.LastIndexByte(name[:end], '/') {
			retained[name[:end]] = true
		}
	}
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		name = filepath.ToSlash(name)
		switch {
		case name == ownerFile, name == revisionFile, retained[name] && d.IsDir() != files[name] && d.Type() != fs.ModeSymlink:
			return nil
		case !d.IsDir():
			return os.Remove(path)
		}
		if err := os.RemoveAll(path); err != nil {
			return err
		}
		return fs.SkipDir
	})
}

// directoryAccess returns the mode and the owner for a directory whose files have the access a.
// Every user who may read the files may also list the directory. Only the current user may write to
// it, because another user could otherwise redirect the next write with a symbolic link.
func directoryAccess(a atomicfile.Access) atomicfile.Access {
	if a == (atomicfile.Access{}) {
		return a
	}
	mode := fs.FileMode(0o700)
	if a.Mode != nil {
		mode |= *a.Mode&0o044 | *a.Mode&0o044>>2
	}
	if a.UID != nil && *a.UID != os.Geteuid() {
		mode |= 0o055
	}
	return atomicfile.Access{Mode: &mode, GID: a.GID}
}
