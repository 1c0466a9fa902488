package vfs

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path"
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
	// Hook, if not nil, is called before each operation. It may block, because no locks are held.
	// If it returns an error, the operation fails, normally without an effect.
	//
	// A *ShortWrite error still writes a part of the data. After a failed sync, the unsynced bytes
	// stay in the cache but never become durable, as on Linux.
	Hook func(Op) error
	// Capacity is the maximum number of allocated bytes; 0 means unlimited. Operations
	// that need more return ENOSPC. Use [Mem.Resize] to change it later.
	Capacity int64
	// CanExchange makes this file system support [Exchange], the atomic swap of two files or
	// directories. Some real file systems lack this operation.
	CanExchange bool

	mu             sync.Mutex
	roots          map[string]*memDir // "/" and "."
	unsynced       []nameChange       // oldest first
	locks          map[string]int     // name → generation of the owner
	allocatedPages int64              // in all files that have a name
	generation     int                // number of crashes; handles of earlier generations are invalid
}

// Resize changes the field Capacity while the file system is in use.
func (m *Mem) Resize(capacity int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.Capacity = capacity
}

// Used returns the number of allocated bytes.
func (m *Mem) Used() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.allocatedPages * pageSize
}

// Space returns the capacity and the number of free bytes. Both are 0 if the capacity is unlimited.
func (m *Mem) Space() (size, free int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.Capacity, max(0, m.Capacity-m.allocatedPages*pageSize)
}

var _ FS = (*Mem)(nil)

func notExist(op, name string) error { return &fs.PathError{Op: op, Path: name, Err: fs.ErrNotExist} }

func (m *Mem) hook(op Op) error {
	if m.Hook == nil {
		return nil
	}
	return m.Hook(op)
}

// OpenFile implements FS. It supports O_CREATE, O_EXCL and O_TRUNC.
func (m *Mem) OpenFile(name string, flag int) (File, error) {
	if err := m.hook(Op{Kind: OpOpen, Name: name}); err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	at := m.place(name)
	n := at.entry().file
	create := flag&os.O_CREATE != 0
	exclusive := create && flag&os.O_EXCL != 0
	switch {
	case at.entry().dir != nil:
		return nil, &fs.PathError{Op: "open", Path: name, Err: syscall.EISDIR}
	case at.dir == nil, n == nil && !create:
		return nil, notExist("open", name)
	case n != nil && exclusive:
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrExist}
	case n == nil:
		n = &inode{}
		m.change(binding{at: at, to: entry{file: n}})
	case flag&os.O_TRUNC != 0:
		m.truncate(n, 0)
	}
	return &memFile{fs: m, node: n, name: name, generation: m.generation, readOnly: flag&(os.O_RDWR|os.O_WRONLY) == 0}, nil
}

func (m *Mem) unlink(n *inode) {
	m.allocatedPages -= n.allocated()
	n.unlinked = true
}

// Lock implements FS. A crash releases the lock.
func (m *Mem) Lock(name string) (io.Closer, error) {
	if err := m.hook(Op{Kind: OpLock, Name: name}); err != nil {
		return nil, &fs.PathError{Op: "lock", Path: name, Err: err}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	name = memPath(name)
	if m.dir(path.Dir(name)) == nil {
		return nil, notExist("lock", name)
	}
	if generation, held := m.locks[name]; held && generation == m.generation {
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
	if generation, held := l.fs.locks[l.name]; !held || generation != l.generation {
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

// Crash simulates a power failure; rng decides what is lost:
//   - Each unsynced 512-byte sector can fall back to any version since its last sync.
//   - An unsynced change of a file name can be lost, along with all later changes of that name.
//   - A rename is lost or kept as a whole, even between directories.
func (m *Mem) Crash(rng *rand.Rand) { m.crash(rng, func() float64 { return survivalRate(rng) }) }

// LoseUnsynced is like [Mem.Crash], but loses every unsynced change.
func (m *Mem) LoseUnsynced() { m.crash(rand.New(rand.NewPCG(0, 0)), func() float64 { return 0 }) }

// crash simulates a power failure. For each directory and each file, it calls nextRate to get the
// probability that an unsynced change survives.
func (m *Mem) crash(rng *rand.Rand, nextRate func() float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.generation++
	m.crashNames(rng, nextRate)
	m.allocatedPages = 0
	for _, d := range m.allDirs() {
		for _, name := range d.names() {
			if n := d.current[name].file; n != nil {
				n.crash(rng, nextRate())
				n.unlinked = false
				m.allocatedPages += n.allocated()
			}
		}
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
	n := m.place(name).entry().file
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
		u := &n.undo[i]
		containsByte := u.old != nil && off >= u.off && off < u.off+u.n
		if containsByte {
			u.old[off-u.off] ^= mask
		}
	}
	return nil
}

// ReadFile returns a copy of the current content of a file.
func (m *Mem) ReadFile(name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.place(name).entry().file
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
	at := m.place(name)
	if at.dir == nil {
		return notExist("write", name)
	}
	n := at.entry().file
	if n != nil {
		m.allocatedPages -= n.allocated()
	}
	n = &inode{}
	n.grow(int64(len(data)))
	n.write(data, 0)
	n.durableSize = n.size
	m.allocatedPages += n.allocated()
	m.changeDurably(binding{at: at, to: entry{file: n}})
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
