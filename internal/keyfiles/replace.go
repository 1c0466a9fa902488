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
	"strings"

	"github.com/concord-kv/concord/internal/atomicfile"
	"github.com/concord-kv/concord/internal/configfile"
	"github.com/concord-kv/concord/kv"
)

// ownerFile marks a directory whose content [Files.Replace] may delete.
const ownerFile, ownerText = ".concord-run", "'concord run --files' replaces all files in this directory.\n"

// revisionFile contains the revision of the files and a hash of their entries. A process locks it while it writes them.
const revisionFile = ".concord-revision"

// ownName reports whether [Files] uses a name in its directory for itself.
func ownName(name string) bool {
	name = strings.ToLower(name)
	return name == CurrentLink || name == newLink || strings.HasPrefix(name, ".concord-") || strings.HasPrefix(name, filesPrefix)
}

// Files is a directory with one file per key, for a program on this machine. The name of a file is its key, unless
// the system does not allow that name.
type Files struct {
	// Dir must be new, empty, or written by Files; otherwise the error is [ErrNotEmpty].
	Dir string
	// Access defaults to files that only the current user can read.
	Access atomicfile.Access

	seen   string   // the content of revisionFile before the last read
	source string   // the argument of Claim
	marker *os.File // the locked ownerFile; nil without a claim
}

// Names returns the path of the file for each entry, with slashes, or a [configfile.KeyError].
func (*Files) Names(entries []configfile.Entry) ([]string, error) {
	return localNames(keysOf(entries), runtime.GOOS)
}

// Claim reserves the directory for the files that source describes, until release is called. Processes with
// the same source can share it.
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

// hold locks the marker of dir, and releases the previous marker.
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

// BeforeRead must be called before the keys for the next write are read. If another process writes a later revision after this
// call, that write does nothing. The revisions alone cannot decide this, because a restore lowers them.
func (f *Files) BeforeRead() {
	data, _ := os.ReadFile(filepath.Join(f.Dir, revisionFile)) // missing before the first write
	f.seen = string(data)
}

// errOutdated means that the directory was last written with other entries.
var errOutdated = errors.New("the files have other entries")

// Outdated reports whether another process has written other entries to the directory since this process wrote these ones.
// If not, it stores the revision in the directory, so that a slower process does not write files of an earlier revision.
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

// publish calls write while no other process writes the directory. If write is nil, the directory must have the entries already.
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
	mine, hash := fmt.Sprintf("%020d", revision), hashOf(entries) // mine sorts like the number
	switch {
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

// Replace makes the files equal to the entries, and deletes all other files. It replaces one file after
// the other. While a program reads the files, use [Files.Switch] instead.
func (f *Files) Replace(entries []configfile.Entry, revision kv.Revision) error {
	return f.publish(entries, revision, f.replace)
}

// spaceNeeded returns a lower bound for the free bytes with which [Files.Replace] can change the files from old to next.
// Replace first deletes files, and then writes a temporary copy of each changed file.
func spaceNeeded(old, next []configfile.Entry) int {
	values, oldSize := map[string][]byte{}, 0
	for _, e := range old {
		values[e.Key] = e.Value
		oldSize += len(e.Value)
	}
	deleted, newSize, largest := oldSize, 0, 0
	for _, e := range next {
		deleted -= len(values[e.Key])
		newSize += len(e.Value)
		if !bytes.Equal(values[e.Key], e.Value) {
			largest = max(largest, len(e.Value))
		}
	}
	return max(0, largest-deleted, newSize-oldSize)
}

// CheckSpace writes and deletes a test file, and returns an error if the disk is too full to change the files from old
// to next. After a success, [Files.Replace] can still run out of space.
func (f *Files) CheckSpace(old, next []configfile.Entry) error {
	lock, err := os.OpenFile(filepath.Join(f.Dir, revisionFile), os.O_RDWR, 0)
	if err != nil {
		return nil // Replace creates a missing directory, and reports other causes
	}
	defer lock.Close()
	lockExclusive(lock) // another process must not find the file while it deletes old ones
	file, err := os.CreateTemp(f.Dir, ".concord-*.tmp")
	if err != nil {
		return err
	}
	_, err = file.Write(make([]byte, spaceNeeded(old, next)))
	_ = file.Close()           // the data is not needed
	_ = os.Remove(file.Name()) // Replace deletes it otherwise
	return err
}

func (f *Files) replace(dir string, names []string, entries []configfile.Entry) error {
	// Delete first, because a new directory can have the name of an old file.
	if err := deleteOthers(dir, names); err != nil {
		return err
	}
	return f.write(dir, names, entries)
}

// write writes the files that do not have their content already. A reader sees the old or the new content of each.
func (f *Files) write(dir string, names []string, entries []configfile.Entry) error {
	access, prepared := f.Access, map[string]bool{}
	access.Mode = cmp.Or(access.Mode, new(fs.FileMode(0o600))) // also for a file that had another mode in an earlier run
	for i, name := range names {
		path := filepath.Join(dir, filepath.FromSlash(name))
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		for parent := name; err == nil && parent != "."; {
			if parent = slashpath.Dir(parent); !prepared[parent] {
				prepared[parent], err = true, directoryAccess(f.Access).Set(filepath.Join(dir, filepath.FromSlash(parent)))
			}
		}
		if err != nil {
			return err
		}
		if old, unreadable := os.ReadFile(path); unreadable == nil && bytes.Equal(old, entries[i].Value) {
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

// own creates the directory and its marker file if needed. It returns the directory with symlinks resolved.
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

// createEmpty creates dir if it does not exist. If dir contains any file, also a hidden one, the error is
// [ErrNotEmpty].
func createEmpty(dir string, access atomicfile.Access) error {
	mode := cmp.Or(directoryAccess(access).Mode, new(fs.FileMode(0o700))) // also for new parents
	if err := os.MkdirAll(dir, *mode); err != nil {
		return err
	}
	existing, err := os.ReadDir(dir)
	if err == nil && len(existing) > 0 && !exists(filepath.Join(dir, ownerFile)) { // another process can start at the same time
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

// directoryAccess returns the access with which the readers of the files can list their directory. Only the current user
// can write there: another user could otherwise redirect the next write with a symbolic link.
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
