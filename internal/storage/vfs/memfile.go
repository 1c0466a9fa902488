package vfs

import (
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"syscall"
)

const pageSize = 16 << 10

// page contains a part of a file. It is nil if this part contains only zeros or is not allocated.
type page *[pageSize]byte

// inode is the content of a simulated file. It also keeps the data that unsynced writes have
// overwritten, so that a simulated crash can revert them.
type inode struct {
	pages       []page
	zeroed      []bool // true: the page is allocated although pages has nil
	size        int64
	durableSize int64 // size at the last sync
	undo        []undo
	failedSync  int  // number of undo records that belong to a failed sync
	unlinked    bool // the file has no name; its pages do not count as allocated
}

// undo saves the bytes that an unsynced write has overwritten. undo.old is nil if they were all
// zero.
type undo struct {
	off, n int64
	old    []byte
}

// isAllocated reports whether page i uses disk space.
func (n *inode) isAllocated(i int) bool { return n.pages[i] != nil || n.zeroed[i] }

// allocated returns the number of pages that count against the capacity.
func (n *inode) allocated() int64 {
	if n.unlinked {
		return 0
	}
	var count int64
	for i := range n.pages {
		if n.isAllocated(i) {
			count++
		}
	}
	return count
}

func (n *inode) grow(size int64) {
	n.size = max(n.size, size)
	if want := int((n.size + pageSize - 1) / pageSize); want > len(n.pages) {
		n.pages = slices.Grow(n.pages, want-len(n.pages))[:want]
		n.zeroed = slices.Grow(n.zeroed, want-len(n.zeroed))[:want]
	}
}

func (n *inode) read(b []byte, off int64) {
	for len(b) > 0 {
		at := off % pageSize
		k := min(int64(len(b)), pageSize-at)
		if p := n.pages[off/pageSize]; p != nil {
			copy(b[:k], p[at:])
		} else {
			clear(b[:k])
		}
		b = b[k:]
		off += k
	}
}

// write overwrites bytes and does not extend the file. A simulated crash can revert the write only
// if saveUndo was called before.
func (n *inode) write(b []byte, off int64) {
	for len(b) > 0 {
		at, i := off%pageSize, off/pageSize
		k := min(int64(len(b)), pageSize-at)
		switch {
		case n.pages[i] != nil:
			copy(n.pages[i][at:], b[:k])
		case isZero(b[:k]):
			n.zeroed[i] = true
		default:
			n.pages[i] = new([pageSize]byte)
			copy(n.pages[i][at:], b[:k])
		}
		b = b[k:]
		off += k
	}
}

// saveUndo saves the data in [off, off+k), which must be within one page, so that a
// simulated crash can restore it.
func (n *inode) saveUndo(off, k int64) {
	u := undo{off: off, n: k}
	if p := n.pages[off/pageSize]; p != nil {
		if old := p[off%pageSize:][:k]; !isZero(old) {
			u.old = append([]byte(nil), old...)
		}
	}
	if last := len(n.undo) - 1; last >= n.failedSync && u.old == nil {
		// Merge adjacent ranges that contained only zeros.
		previous := &n.undo[last]
		adjacent := previous.off+previous.n == off
		aligned := off%SectorSize == 0 && previous.off%SectorSize == 0
		if previous.old == nil && adjacent && aligned {
			previous.n += k
			return
		}
	}
	n.undo = append(n.undo, u)
}

func (n *inode) saveUndoRange(off, k int64) {
	for k > 0 {
		part := min(k, pageSize-off%pageSize)
		n.saveUndo(off, part)
		off += part
		k -= part
	}
}

// missingPages returns the number of pages that a write to [off, off+k) must allocate.
func (n *inode) missingPages(off, k int64) int64 {
	var count int64
	for i := off / pageSize; i*pageSize < off+k; i++ {
		if int(i) >= len(n.pages) || !n.isAllocated(int(i)) {
			count++
		}
	}
	return count
}

// sync makes the written data durable. The exception is data for which an earlier sync has failed:
// such data must be written again before it can become durable.
func (n *inode) sync() {
	if n.failedSync == 0 {
		n.undo = n.undo[:0]
	} else {
		fresh := n.undo[n.failedSync:]
		var left []undo
		for _, u := range n.undo[:n.failedSync] {
			left = append(left, u.subtract(fresh)...)
		}
		n.undo = left
		n.failedSync = len(left)
	}
	n.durableSize = n.size
}

// subtract returns the parts of u that overlap none of the given byte ranges.
func (u undo) subtract(others []undo) []undo {
	parts := []undo{u}
	for _, o := range others {
		var next []undo
		for _, p := range parts {
			lo, hi := max(p.off, o.off), min(p.off+p.n, o.off+o.n)
			if lo >= hi {
				next = append(next, p)
				continue
			}
			if p.off < lo {
				next = append(next, p.slice(p.off, lo))
			}
			if hi < p.off+p.n {
				next = append(next, p.slice(hi, p.off+p.n))
			}
		}
		parts = next
	}
	return parts
}

func (u undo) slice(lo, hi int64) undo {
	v := undo{off: lo, n: hi - lo}
	if u.old != nil {
		v.old = u.old[lo-u.off : hi-u.off]
	}
	return v
}

// crash simulates a power failure for one file, by randomly reverting unsynced writes. The last
// argument is the probability that a write survives.
func (n *inode) crash(rng *rand.Rand, keep float64) {
	kept := make(map[int64]bool)
	// Undo the unsynced writes from newest to oldest. Once a write is randomly chosen to survive in
	// a sector, all older writes to that sector survive too.
	for _, u := range slices.Backward(n.undo) {
		for lo := u.off; lo < u.off+u.n; {
			hi := min(u.off+u.n, (lo/SectorSize+1)*SectorSize)
			sector := lo / SectorSize
			if !kept[sector] && rng.Float64() < keep {
				kept[sector] = true
			}
			if !kept[sector] {
				n.revert(u, lo, hi)
			}
			lo = hi
		}
	}
	if n.durableSize != n.size && rng.Float64() >= keep {
		n.resize(n.durableSize)
	}
	n.durableSize = n.size
	n.undo = nil
	n.failedSync = 0
}

func (n *inode) revert(u undo, lo, hi int64) {
	n.grow(hi)
	if u.old != nil {
		n.write(u.old[lo-u.off:hi-u.off], lo)
		return
	}
	n.write(zeroPage[:hi-lo], lo)
}

// resize changes the size of the file. A simulated crash cannot restore the removed
// data. If the file grows again, the new bytes are zero.
func (n *inode) resize(size int64) {
	if size >= n.size {
		n.grow(size)
		return
	}
	n.size = size
	want := (size + pageSize - 1) / pageSize
	n.pages = n.pages[:want]
	n.zeroed = n.zeroed[:want]
	clear(n.pages[want:cap(n.pages)])
	clear(n.zeroed[want:cap(n.zeroed)])
	if at := size % pageSize; at > 0 && n.pages[want-1] != nil {
		clear(n.pages[want-1][at:])
	}
}

func (m *Mem) truncate(n *inode, size int64) {
	before := n.allocated()
	if size < n.size {
		n.saveUndoRange(size, n.size-size)
	}
	n.resize(size)
	m.allocatedPages += n.allocated() - before
}

type memFile struct {
	fs         *Mem
	node       *inode
	name       string
	generation int
	readOnly   bool
	closed     bool
}

func (f *memFile) pathError(op string, err error) error {
	return &fs.PathError{Op: op, Path: f.name, Err: err}
}

// lock calls the hook of the file system, locks the file system, and checks that the operation is
// allowed. The caller must unlock the file system even after an error.
func (f *memFile) lock(op Op) error {
	op.Name = f.name
	err := f.fs.hook(op)
	f.fs.mu.Lock()
	if f.closed || f.generation != f.fs.generation {
		err = fs.ErrClosed
	}
	changesFile := op.Kind == OpWrite || op.Kind == OpTruncate || op.Kind == OpAllocate
	if f.readOnly && changesFile {
		err = syscall.EBADF
	}
	if err != nil {
		return f.pathError(op.Kind.String(), err)
	}
	return nil
}

func (f *memFile) ReadAt(b []byte, off int64) (int, error) {
	err := f.lock(Op{Kind: OpRead, Off: off, Len: int64(len(b))})
	defer f.fs.mu.Unlock()
	switch {
	case err != nil:
		return 0, err
	case off < 0:
		return 0, f.pathError("read", syscall.EINVAL)
	case off >= f.node.size:
		return 0, io.EOF
	}
	n := min(int64(len(b)), f.node.size-off)
	f.node.read(b[:n], off)
	if n < int64(len(b)) {
		return int(n), io.EOF
	}
	return int(n), nil
}

func (f *memFile) WriteAt(b []byte, off int64) (int, error) {
	err := f.lock(Op{Kind: OpWrite, Off: off, Len: int64(len(b))})
	defer f.fs.mu.Unlock()
	if pe, ok := err.(*fs.PathError); ok {
		short, ok := pe.Err.(*ShortWrite)
		if !ok {
			return 0, err
		}
		b = b[:min(short.N, len(b))]
	}
	if off < 0 {
		return 0, f.pathError("write", syscall.EINVAL)
	}
	n, k := f.node, int64(len(b))
	if !f.fs.allocate(n, n.missingPages(off, k)) {
		return 0, f.pathError("write", syscall.ENOSPC)
	}
	n.grow(off + k)
	n.saveUndoRange(off, k)
	n.write(b, off)
	return len(b), err
}

// allocate reserves the given number of pages. It returns false if the capacity is exceeded.
func (m *Mem) allocate(n *inode, pages int64) bool {
	if n.unlinked {
		return true
	}
	exceedsCapacity := m.Capacity > 0 && pages > 0 && (m.allocatedPages+pages)*pageSize > m.Capacity
	if exceedsCapacity {
		return false
	}
	m.allocatedPages += pages
	return true
}

func (f *memFile) Close() error {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.closed {
		return f.pathError("close", fs.ErrClosed)
	}
	f.closed = true
	return nil
}

func (f *memFile) Size() (int64, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if f.closed || f.generation != f.fs.generation {
		return 0, f.pathError("stat", fs.ErrClosed)
	}
	return f.node.size, nil
}

func (f *memFile) Sync() error {
	err := f.lock(Op{Kind: OpSync})
	defer f.fs.mu.Unlock()
	if err != nil {
		if f.generation == f.fs.generation {
			f.node.failedSync = len(f.node.undo)
		}
		return err
	}
	f.node.sync()
	return nil
}

func (f *memFile) Truncate(size int64) error {
	err := f.lock(Op{Kind: OpTruncate, Off: size})
	defer f.fs.mu.Unlock()
	if err != nil {
		return err
	}
	f.fs.truncate(f.node, size)
	return nil
}

func (f *memFile) Allocate(off, k int64) error {
	err := f.lock(Op{Kind: OpAllocate, Off: off, Len: k})
	defer f.fs.mu.Unlock()
	if err != nil {
		return err
	}
	n := f.node
	if !f.fs.allocate(n, n.missingPages(off, k)) {
		return f.pathError("allocate", syscall.ENOSPC)
	}
	n.grow(off + k)
	for i := off / pageSize; i*pageSize < off+k; i++ {
		n.zeroed[i] = true
	}
	return nil
}
