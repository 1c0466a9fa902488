package backup

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

// overlay wraps a file system and keeps all changes in memory. It lets [Check] open the Raft log
// without repairing it on disk.
//
// Locks still go to the real file system. Directories cannot be renamed.
type overlay struct {
	base vfs.FS

	mu      sync.Mutex
	files   map[string]*overlayFile // files that were opened or changed; nil if the name was removed
	unnamed []*overlayFile          // files without a name that may still be open
	created map[string]bool         // directories that base lacks
}

func newOverlay(base vfs.FS) *overlay {
	return &overlay{base: base, files: map[string]*overlayFile{}, created: map[string]bool{}}
}

// close closes the files of base.
func (o *overlay) close() (err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, n := range slices.AppendSeq(o.unnamed, maps.Values(o.files)) {
		if n != nil && n.base != nil {
			err = errors.Join(err, n.base.Close())
		}
	}
	return err
}

func (o *overlay) OpenFile(name string, flag int) (vfs.File, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	name = filepath.Clean(name)
	n, err := o.find(name)
	switch {
	case err == nil && flag&(os.O_CREATE|os.O_EXCL) == os.O_CREATE|os.O_EXCL:
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrExist}
	case errors.Is(err, fs.ErrNotExist) && flag&os.O_CREATE != 0:
		n = &overlayFile{pages: map[int64][]byte{}}
		o.files[name] = n
	case err != nil:
		return nil, err
	}
	if flag&os.O_TRUNC != 0 {
		return n, n.Truncate(0)
	}
	return n, nil
}

// find returns the file with the given name. Its content includes the changes in memory. mu must be
// held.
func (o *overlay) find(name string) (*overlayFile, error) {
	n, known := o.files[name]
	if n != nil {
		return n, nil
	}
	if known { // removed
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}
	f, err := o.base.OpenFile(name, os.O_RDONLY)
	if err != nil {
		return nil, err
	}
	size, err := f.Size()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	n = &overlayFile{base: f, baseSize: size, size: size, pages: map[int64][]byte{}}
	o.files[name] = n
	return n, nil
}

// MkdirAll implements vfs.FS. ReadDir of the parent directory does not list the new directory.
func (o *overlay) MkdirAll(dir string) error {
	_, err := o.base.ReadDir(dir)
	if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.created[filepath.Clean(dir)] = true
	return nil
}

func (o *overlay) ReadDir(dir string) ([]string, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	names, err := o.base.ReadDir(dir)
	if err != nil && !o.created[filepath.Clean(dir)] {
		return nil, err
	}
	exists := map[string]bool{}
	for _, name := range names {
		exists[name] = true
	}
	for name, n := range o.files { // sorted below
		if filepath.Dir(name) == filepath.Clean(dir) {
			exists[filepath.Base(name)] = n != nil
		}
	}
	maps.DeleteFunc(exists, func(_ string, ok bool) bool { return !ok })
	return slices.Sorted(maps.Keys(exists)), nil
}

func (o *overlay) Rename(oldpath, newpath string) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	oldpath, newpath = filepath.Clean(oldpath), filepath.Clean(newpath)
	n, err := o.find(oldpath)
	if err != nil || oldpath == newpath {
		return err
	}
	o.unlink(newpath)
	o.files[oldpath] = nil
	o.files[newpath] = n
	return nil
}

// Remove implements vfs.FS. A removed directory remains readable, but its parent does not list it.
func (o *overlay) Remove(name string) error {
	content, err := o.ReadDir(name)
	isDir := err == nil
	if len(content) > 0 {
		return &fs.PathError{Op: "remove", Path: name, Err: syscall.ENOTEMPTY}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	name = filepath.Clean(name)
	if !isDir {
		if _, err := o.find(name); err != nil {
			return err
		}
	}
	o.unlink(name)
	return nil
}

// unlink removes a file name from the overlay. mu must be held.
func (o *overlay) unlink(name string) {
	if n := o.files[name]; n != nil {
		o.unnamed = append(o.unnamed, n)
	}
	o.files[name] = nil
}

func (o *overlay) SyncDir(string) error { return nil }

func (o *overlay) Lock(name string) (io.Closer, error) { return o.base.Lock(name) }

// pageBytes is the block size in which the overlay file system keeps changed file contents in
// memory.
const pageBytes = 4096

// overlayFile is a file in an overlay. Its changed pages are in memory.
type overlayFile struct {
	base vfs.File // nil for a new file

	mu       sync.RWMutex
	baseSize int64 // number of bytes of base that are still part of the file
	size     int64
	pages    map[int64][]byte // changed pages, by page number
}

func (n *overlayFile) ReadAt(b []byte, off int64) (int, error) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if off >= n.size {
		return 0, io.EOF
	}
	var end error
	if left := n.size - off; int64(len(b)) > left {
		b = b[:left]
		end = io.EOF
	}
	for done := 0; done < len(b); {
		at := off + int64(done)
		part := b[done:min(len(b), done+int(pageBytes-at%pageBytes))]
		if page := n.pages[at/pageBytes]; page != nil {
			copy(part, page[at%pageBytes:])
		} else if err := n.readBase(part, at); err != nil {
			return done, err
		}
		done += len(part)
	}
	return len(b), end
}

func (n *overlayFile) readBase(b []byte, off int64) error {
	k := int(max(min(n.baseSize-off, int64(len(b))), 0))
	clear(b[k:])
	if k == 0 {
		return nil
	}
	if m, err := n.base.ReadAt(b[:k], off); m < k {
		return err
	}
	return nil
}

func (n *overlayFile) WriteAt(b []byte, off int64) (int, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for done := 0; done < len(b); {
		at := off + int64(done)
		page := n.pages[at/pageBytes]
		if page == nil {
			page = make([]byte, pageBytes)
			if err := n.readBase(page, at/pageBytes*pageBytes); err != nil {
				return done, err
			}
			n.pages[at/pageBytes] = page
		}
		done += copy(page[at%pageBytes:], b[done:])
	}
	n.size = max(n.size, off+int64(len(b)))
	return len(b), nil
}

func (n *overlayFile) Truncate(size int64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.baseSize = min(n.baseSize, size)
	if size < n.size {
		for i, page := range n.pages { // the order does not matter
			if at := i * pageBytes; at+pageBytes > size {
				clear(page[max(size-at, 0):])
			}
		}
	}
	n.size = size
	return nil
}

func (n *overlayFile) Allocate(off, length int64) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.size = max(n.size, off+length)
	return nil
}

func (n *overlayFile) Size() (int64, error) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.size, nil
}

func (n *overlayFile) Sync() error { return nil }

// Close does nothing, because overlay.close closes the base file.
func (n *overlayFile) Close() error { return nil }
