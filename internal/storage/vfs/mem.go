package vfs

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"sync"
	"syscall"
)

// OpKind is the kind of a file system operation.
type OpKind uint8

// Operations that [Mem] reports to its hook.
const (
	OpOpen OpKind = iota
	OpMkdir
	OpReadDir
	OpRename
	OpRemove
	OpSyncDir
	OpLock
	OpRead
	OpWrite
	OpSync
	OpTruncate
	OpAllocate
)

// String returns the name of the operation.
func (k OpKind) String() string {
	return [...]string{"open", "mkdir", "readdir", "rename", "remove", "syncdir",
		"lock", "read", "write", "sync", "truncate", "allocate"}[k]
}

// Op describes an operation before it is executed.
type Op struct {
	Kind OpKind
	Name string
	// Off and Len are the byte range of a read, write or allocation. For a truncation,
	// Off is the new length.
	Off, Len int64
}

// ShortWrite is an error that a hook can return for a write. The first N bytes are then written.
type ShortWrite struct {
	N   int
	Err error
}

func (e *ShortWrite) Error() string { return fmt.Sprintf("short write of %d bytes: %v", e.N, e.Err) }

// Unwrap returns the cause.
func (e *ShortWrite) Unwrap() error { return e.Err }

// Mem is a file system in memory that simulates crashes: it loses bytes and file names
// that are not durable. The same calls and random numbers always produce the same
// content. Pages that contain only zeros use no memory.
//
// The zero Mem is an empty file system without a size limit. Its methods may be called
// concurrently. Set its fields before the first call.
type Mem struct {
	// Hook is called before each operation if it is not nil. No locks are held, so it may
	// block. If it returns an error, the operation fails without an effect, with two
	// exceptions. If the error is a *ShortWrite, a part of the data is written. After a
	// failed sync, the bytes written since the previous sync remain only in the cache,
	// and later syncs do not make them durable, as on Linux.
	Hook func(Op) error
	// Capacity is the maximum number of allocated bytes; 0 means unlimited. Operations
	// that need more return ENOSPC. Use [Mem.Resize] to change it later.
	Capacity int64

	mu             sync.Mutex
	dirs           map[string]*memDir
	locks          map[string]int // name → generation of the owner
	allocatedPages int64          // in all files that have a name
	generation     int            // number of crashes; handles of earlier generations are invalid
}

// Resize changes the field Capacity while the file system is in use.
func (m *Mem) Resize(capacity int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Capacity = capacity
}

type memDir struct {
	current  map[string]*inode
	durable  map[string]*inode
	unsynced []nameChange // changes since the last SyncDir
}

// nameChange is one atomic change of a directory: a rename (from is the old name), a creation (from
// is empty) or a removal (node is nil).
type nameChange struct {
	from, name string
	node       *inode
}

var _ FS = (*Mem)(nil)

func notExist(op, name string) error { return &fs.PathError{Op: op, Path: name, Err: fs.ErrNotExist} }

func (m *Mem) hook(op Op) error {
	if m.Hook == nil {
		return nil
	}
	return m.Hook(op)
}

// dir returns the directory with this clean path, or nil if it does not exist. The root
// and the current directory always exist.
func (m *Mem) dir(name string) *memDir {
	if m.dirs == nil {
		m.dirs = make(map[string]*memDir)
	}
	d := m.dirs[name]
	if d == nil && (name == "." || name == "/") {
		d = &memDir{current: map[string]*inode{}, durable: map[string]*inode{}}
		m.dirs[name] = d
	}
	return d
}

func (m *Mem) lookup(name string) (*memDir, string, *inode) {
	name = path.Clean(name)
	d := m.dir(path.Dir(name))
	if d == nil {
		return nil, "", nil
	}
	base := path.Base(name)
	return d, base, d.current[base]
}

func (d *memDir) change(c nameChange) {
	c.apply(d.current)
	d.unsynced = append(d.unsynced, c)
}

func (c nameChange) apply(names map[string]*inode) {
	if c.from != "" {
		delete(names, c.from)
	}
	if c.node == nil {
		delete(names, c.name)
	} else {
		names[c.name] = c.node
	}
}

// OpenFile implements FS. It supports O_CREATE, O_EXCL and O_TRUNC.
func (m *Mem) OpenFile(name string, flag int) (File, error) {
	if err := m.hook(Op{Kind: OpOpen, Name: name}); err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, n := m.lookup(name)
	switch {
	case d == nil || n == nil && flag&os.O_CREATE == 0:
		return nil, notExist("open", name)
	case n != nil && flag&os.O_CREATE != 0 && flag&os.O_EXCL != 0:
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrExist}
	case m.dirs[path.Clean(name)] != nil:
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EISDIR}
	case n == nil:
		n = &inode{}
		d.change(nameChange{name: base, node: n})
	case flag&os.O_TRUNC != 0:
		m.truncate(n, 0)
	}
	return &memFile{fs: m, node: n, name: name, generation: m.generation, readOnly: flag&(os.O_RDWR|os.O_WRONLY) == 0}, nil
}

// MkdirAll implements FS. New directories are durable immediately.
func (m *Mem) MkdirAll(dir string) error {
	if err := m.hook(Op{Kind: OpMkdir, Name: dir}); err != nil {
		return &fs.PathError{Op: "mkdir", Path: dir, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for dir = path.Clean(dir); m.dir(dir) == nil; dir = path.Dir(dir) {
		if _, _, n := m.lookup(dir); n != nil {
			return &fs.PathError{Op: "mkdir", Path: dir, Err: syscall.ENOTDIR}
		}
		m.dirs[dir] = &memDir{current: map[string]*inode{}, durable: map[string]*inode{}}
	}
	return nil
}

func (m *Mem) ReadDir(dir string) ([]string, error) {
	if err := m.hook(Op{Kind: OpReadDir, Name: dir}); err != nil {
		return nil, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	dir = path.Clean(dir)
	d := m.dir(dir)
	if d == nil {
		return nil, notExist("open", dir)
	}
	names := make([]string, 0, len(d.current))
	for name := range d.current {
		names = append(names, name)
	}
	for name := range m.dirs {
		if name != dir && path.Dir(name) == dir {
			names = append(names, path.Base(name))
		}
	}
	slices.Sort(names)
	return names, nil
}

// Rename implements FS. It supports only files, and only within one directory.
func (m *Mem) Rename(oldpath, newpath string) error {
	if err := m.hook(Op{Kind: OpRename, Name: oldpath}); err != nil {
		return &fs.PathError{Op: "rename", Path: oldpath, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	d, from, n := m.lookup(oldpath)
	to, name, old := m.lookup(newpath)
	switch {
	case n == nil || to == nil:
		return notExist("rename", oldpath)
	case to != d:
		return &fs.PathError{Op: "rename", Path: oldpath, Err: syscall.EXDEV}
	case from != name:
		if old != nil {
			m.unlink(old)
		}
		d.change(nameChange{from: from, name: name, node: n})
	}
	return nil
}

func (m *Mem) unlink(n *inode) {
	m.allocatedPages -= n.allocated()
	n.unlinked = true
}

// Remove implements FS. It supports only files.
func (m *Mem) Remove(name string) error {
	if err := m.hook(Op{Kind: OpRemove, Name: name}); err != nil {
		return &fs.PathError{Op: "remove", Path: name, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, n := m.lookup(name)
	if n == nil {
		return notExist("remove", name)
	}
	d.change(nameChange{name: base})
	m.unlink(n)
	return nil
}

func (m *Mem) SyncDir(dir string) error {
	if err := m.hook(Op{Kind: OpSyncDir, Name: dir}); err != nil {
		return &fs.PathError{Op: "sync", Path: dir, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	d := m.dir(path.Clean(dir))
	if d == nil {
		return notExist("sync", dir)
	}
	for _, c := range d.unsynced {
		c.apply(d.durable)
	}
	d.unsynced = d.unsynced[:0]
	return nil
}

// Lock implements FS. A crash releases the lock.
func (m *Mem) Lock(name string) (io.Closer, error) {
	if err := m.hook(Op{Kind: OpLock, Name: name}); err != nil {
		return nil, &fs.PathError{Op: "lock", Path: name, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	name = path.Clean(name)
	if m.dir(path.Dir(name)) == nil {
		return nil, notExist("lock", name)
	}
	if life, held := m.locks[name]; held && life == m.generation {
		return nil, &LockedError{Name: name}
	}
	if m.locks == nil {
		m.locks = make(map[string]int)
	}
	m.locks[name] = m.generation
	return &memLock{fs: m, name: name, generation: m.generation}, nil
}

type memLock struct {
	fs         *Mem
	name       string
	generation int
}

func (l *memLock) Close() error {
	l.fs.mu.Lock()
	defer l.fs.mu.Unlock()
	if life, held := l.fs.locks[l.name]; !held || life != l.generation {
		return fs.ErrClosed
	}
	delete(l.fs.locks, l.name)
	return nil
}

// Kill simulates the end of the process. All handles become invalid and all locks are
// released. Unsynced data remains.
func (m *Mem) Kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generation++
}

// Crash simulates a power failure. Each 512-byte sector with unsynced data retains its
// newest bytes, the bytes of the last sync, or a version between them. Some unsynced
// changes of file names are lost. If one is lost, all later changes of the same name are
// lost too. rng decides what is lost.
func (m *Mem) Crash(rng *rand.Rand) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generation++
	var nodes []*inode
	seen := make(map[*inode]bool)
	names := make([]string, 0, len(m.dirs))
	for name := range m.dirs {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		d := m.dirs[name]
		d.crash(rng)
		files := make([]string, 0, len(d.current))
		for file := range d.current {
			files = append(files, file)
		}
		slices.Sort(files)
		for _, file := range files {
			if n := d.current[file]; !seen[n] {
				seen[n] = true
				nodes = append(nodes, n)
			}
		}
	}
	m.allocatedPages = 0
	for _, n := range nodes {
		n.crash(rng)
		n.unlinked = false
		m.allocatedPages += n.allocated()
	}
}

func (d *memDir) crash(rng *rand.Rand) {
	keep := survivalRate(rng)
	lost := make(map[string]bool)
	for _, c := range d.unsynced {
		if lost[c.name] || lost[c.from] && c.from != "" || rng.Float64() >= keep {
			lost[c.name], lost[c.from] = true, true
			continue
		}
		c.apply(d.durable)
	}
	d.unsynced = nil
	d.current = make(map[string]*inode, len(d.durable))
	for name, n := range d.durable {
		d.current[name] = n
	}
}

// survivalRate returns the probability that an unsynced change survives a crash. It is 0,
// 1 or a random number between them.
func survivalRate(rng *rand.Rand) float64 {
	switch rng.IntN(4) {
	case 0:
		return 0
	case 1:
		return 1
	}
	return rng.Float64()
}

// Flip inverts the bits that are set in mask, in one byte of a file. This simulates a
// failing disk: the change is durable immediately, and no operation reports it.
func (m *Mem) Flip(name string, off int64, mask byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, _, n := m.lookup(name)
	if n == nil {
		return notExist("flip", name)
	}
	if off < 0 || off >= n.size {
		return fmt.Errorf("cannot flip a bit of %s: byte %d is after the end of the file, which has %d bytes", name, off, n.size)
	}
	var b [1]byte
	n.read(b[:], off)
	b[0] ^= mask
	n.write(b[:], off)
	for i := range n.undo {
		if u := &n.undo[i]; u.old != nil && off >= u.off && off < u.off+u.n {
			u.old[off-u.off] ^= mask
		}
	}
	return nil
}

// ReadFile returns a copy of the current content of a file.
func (m *Mem) ReadFile(name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, _, n := m.lookup(name)
	if n == nil {
		return nil, notExist("read", name)
	}
	b := make([]byte, n.size)
	n.read(b, 0)
	return b, nil
}

// WriteFile creates or replaces a file. Its name and content are durable immediately.
func (m *Mem) WriteFile(name string, data []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, base, n := m.lookup(name)
	if d == nil {
		return notExist("write", name)
	}
	if n != nil {
		m.allocatedPages -= n.allocated()
	}
	n = &inode{}
	n.grow(int64(len(data)))
	n.write(data, 0)
	n.durableSize = n.size
	m.allocatedPages += n.allocated()
	c := nameChange{name: base, node: n}
	c.apply(d.current)
	c.apply(d.durable)
	return nil
}

var zeroPage [pageSize]byte

func isZero(b []byte) bool {
	for len(b) > pageSize {
		if !bytes.Equal(b[:pageSize], zeroPage[:]) {
			return false
		}
		b = b[pageSize:]
	}
	return bytes.Equal(b, zeroPage[:len(b)])
}
