package wal

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/vfs"
)

const (
	firstSegmentSize = 4 << 20
	// zeroStep is the number of bytes between two syncs while a new segment is filled with zeros.
	// Larger steps would delay the syncs of Append.
	zeroStep = 512 << 10
	// zeroLead is the number of bytes of a new segment that are filled with zeros at full speed.
	// The rest is filled at a limited rate; see [preparer.throttle].
	zeroLead = 1 << 20
	// largeWrite is the average write size, in bytes, at which the log stops pre-filling new
	// segments with zeros. Pre-filling barely speeds up large writes, and would cost a fifth of the
	// member's CPU time.
	largeWrite = 128 << 10
)

var errStopped = errors.New("stopped")

// preparer creates the next segment file in advance. It allocates the file, fills it with zeros and
// makes its name durable.
//
// It works in a background goroutine. With Options.Synchronous, the methods of Log do the work
// instead.
type preparer struct {
	fs       vfs.FS
	dir      string
	options  Options
	logID    uint64
	done     chan struct{}         // closed when the goroutine has ended; nil if there is none
	diskFull atomic.Pointer[error] // why no space could be allocated; nil if there is space

	// fileMu is held while files are created or removed.
	fileMu sync.Mutex

	mu   sync.Mutex // guards the fields below
	cond sync.Cond  // signals every change of the fields below

	ready      []*segment // prepared segments
	nextNumber uint64     // number of the next segment to create
	nextSize   int64      // size of the next segment to create
	obsolete   []*segment // segments to remove
	recycled   string     // path of a file to reuse, or ""
	hasReserve bool       // the reserve file exists
	urgent     int        // number of callers that wait for fileMu; they disable throttling
	blocked    bool       // the disk was full; wait for retry or discard
	stop       bool
	err        error

	// These fields track how fast the log fills its current segment. The next segment is pre-filled
	// with zeros at twice that speed.
	currentUsed, currentSize int64 // of the current segment, in bytes
	averageWrite             int64 // moving average of the size of a write, in bytes
	// Zero-filling of the next segment pauses until the current segment is fuller than this; 0.25
	// means 25% full. See [preparer.throttle].
	zeroAt float64
}

func newPreparer(fs vfs.FS, dir string, o Options, f *recovery) *preparer {
	p := &preparer{
		fs: fs, dir: dir, options: o,
		nextNumber: 1, nextSize: min(firstSegmentSize, o.SegmentSize), hasReserve: f.hasReserve,
	}
	p.cond.L = &p.mu
	if len(f.segments) > 0 {
		p.logID = f.segments[0].header.log
		p.ready = append(p.ready, f.segments[f.lastTouched+1:]...)
		last := f.segments[len(f.segments)-1]
		p.nextNumber = last.header.number + 1
		p.nextSize = p.sizeAfter(last.size)
	} else {
		p.logID = randomUint64()
	}
	return p
}

// sizeAfter returns the size of the segment that follows a segment of the given size.
func (p *preparer) sizeAfter(size int64) int64 {
	return min(max(2*size, p.nextSize), p.options.SegmentSize)
}

func (p *preparer) diskSize() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	var n int64
	for _, s := range slices.Concat(p.ready, p.obsolete) {
		n += s.size
	}
	if p.recycled != "" {
		n += p.nextSize
	}
	if p.hasReserve {
		n += p.options.Reserve
	}
	return n
}

func randomUint64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never returns an error; it ends the program instead
	return binary.LittleEndian.Uint64(b[:])
}

func (p *preparer) start() {
	if p.options.Synchronous {
		return
	}
	p.done = make(chan struct{})
	go p.run()
}

// run prepares segments until close.
func (p *preparer) run() {
	defer close(p.done)
	for {
		p.mu.Lock()
		for !p.stop && !p.hasWork() {
			p.cond.Wait()
		}
		stop := p.stop
		p.mu.Unlock()
		if stop {
			return
		}
		p.fileMu.Lock()
		p.prepare()
		p.fileMu.Unlock()
	}
}

// hasWork reports whether prepare has files to remove or to create. The caller holds mu.
func (p *preparer) hasWork() bool {
	mayCreate := p.err == nil && !p.blocked
	lacksFile := len(p.ready) == 0 || p.needsReserve()
	hasFileToCreate := mayCreate && lacksFile
	return len(p.obsolete) > 0 || hasFileToCreate
}

func (p *preparer) needsReserve() bool { return !p.hasReserve && p.options.Reserve > 0 }

// prepare removes obsolete segments. It then creates the next segment and the reserve file (see
// Options.Reserve) if they are missing. The caller holds fileMu.
func (p *preparer) prepare() {
	p.mu.Lock()
	if p.stop {
		p.mu.Unlock()
		return
	}
	obsolete := p.obsolete
	p.obsolete = nil
	createSegment := p.err == nil && len(p.ready) == 0
	createReserve := p.err == nil && p.needsReserve()
	p.mu.Unlock()
	err := p.removeFiles(obsolete)
	if err == nil && createSegment {
		err = p.makeNext()
	}
	if err == nil && createReserve {
		err = p.makeReserve()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case errors.Is(err, errStopped):
	case vfs.IsNoSpace(err):
		p.blocked = true
		p.diskFull.Store(&err)
	case err != nil:
		p.err = err
	default:
		p.blocked = false
		p.diskFull.Store(nil)
	}
}

// makeNext creates the next segment. It reuses the file of an obsolete segment if there is one.
func (p *preparer) makeNext() error {
	p.mu.Lock()
	size, path := p.nextSize, p.recycled
	p.recycled = ""
	p.mu.Unlock()
	seg, err := p.makeSegment(path, size)
	// Examine only the first system error in err, because err can also contain later errors from
	// the cleanup after the failure.
	cause, _ := errors.AsType[syscall.Errno](err)
	fileWasDeleted := cause.Is(os.ErrNotExist) && !errors.Is(err, errStopped)
	if fileWasDeleted { // another program has deleted the temporary file
		seg, err = p.makeSegment("", size)
	}
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.ready = append(p.ready, seg)
	p.mu.Unlock()
	return nil
}

// makeSegment creates the next segment. If the argument recycled is not empty, it is the path of an
// old file to reuse. The old data in this file must be overwritten with zeros.
func (p *preparer) makeSegment(recycled string, size int64) (_ *segment, err error) {
	path, flag := recycled, os.O_RDWR
	if recycled == "" {
		path = filepath.Join(p.dir, "next"+tempSuffix)
		flag = os.O_RDWR | os.O_CREATE | os.O_TRUNC
	}
	f, err := p.fs.OpenFile(path, flag)
	if err != nil {
		return nil, fmt.Errorf("prepare log segment: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("prepare log segment: %w", err), f.Close(), p.fs.Remove(path))
		}
	}()
	if err = p.allocate(f, size); err != nil {
		return nil, err
	}
	if !p.options.Synchronous {
		if err = p.writeZeros(f, size, recycled != ""); err != nil {
			return nil, err
		}
	}
	return p.publish(f, path, size)
}

// smallSize returns the size of the emergency segment that the log creates on a full disk. By
// default, it is 1 MiB.
func (p *preparer) smallSize() int64 {
	return max(p.options.SegmentSize/16/sectorSize*sectorSize, minSegmentSize)
}

// allocate allocates size bytes of disk space for f. It fails unless smallSize bytes remain free on
// the disk afterwards.
func (p *preparer) allocate(f vfs.File, size int64) error {
	// Allocate extra space and release it again, to make sure that some stays free. Without free
	// space, a file system with quotas cannot even overwrite data.
	if err := f.Allocate(0, size+p.smallSize()); err != nil {
		return err
	}
	return f.Truncate(size)
}

// publish turns a prepared file into a segment. The order of its steps matters:
//
//  1. It writes the header and syncs the file. After a crash, Open would report a segment without
//     its header, its length or its zeros as damaged.
//  2. It renames the file. Until then, Open removes the file or ignores it.
//  3. It syncs the directory before the log uses the segment. Otherwise, a power failure could lose
//     the name, and with it acknowledged writes.
func (p *preparer) publish(f vfs.File, path string, size int64) (*segment, error) {
	p.mu.Lock()
	number := p.nextNumber
	p.mu.Unlock()
	head := header{number: number, log: p.logID, key: randomUint64()}
	var sector [sectorSize]byte
	head.encode(sector[:])
	if _, err := f.WriteAt(sector[:], 0); err != nil {
		return nil, err
	}
	if err := f.Sync(); err != nil {
		return nil, err
	}
	name := segmentPath(p.dir, number)
	if err := p.fs.Rename(path, name); err != nil {
		return nil, err
	}
	if err := p.fs.SyncDir(p.dir); err != nil {
		return nil, err
	}
	p.mu.Lock()
	p.nextNumber = number + 1
	p.nextSize = p.sizeAfter(size)
	p.mu.Unlock()
	return newSegment(head, name, f, size), nil
}

// writeZeros fills a segment file with zeros, which makes later log writes faster.
func (p *preparer) writeZeros(f vfs.File, size int64, hasOldData bool) error {
	zeros := make([]byte, min(zeroStep, size))
	for off := int64(0); off < size; off += int64(len(zeros)) {
		hurry, err := p.throttle(off, size)
		if err != nil {
			return err
		}
		// When in a hurry, skip writing the remaining zeros. This is not allowed for a reused file,
		// because the zeros must erase its old data.
		if hurry && !hasOldData {
			return nil // allocated blocks also read as zeros
		}
		if _, err := f.WriteAt(zeros[:min(int64(len(zeros)), size-off)], off); err != nil {
			return err
		}
		if p.done == nil {
			continue // called by Open: no syncs of Append to delay
		}
		if err := f.Sync(); err != nil {
			return err
		}
	}
	return nil
}

// throttle limits the rate at which the next segment is filled with zeros. Before the zeros at
// offset off are written, it waits until the current segment is full enough. If the log is idle,
// this wait never ends, so throttle also removes obsolete segments while it waits. The result hurry
// is true if writing the remaining zeros would cost more time than it saves, because a caller waits
// for the segment or the log's writes are large.
func (p *preparer) throttle(off, size int64) (hurry bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.zeroAt = float64(off-zeroLead) / float64(2*size)
	for !p.stop && p.urgent == 0 && p.canWait() {
		if len(p.obsolete) == 0 {
			p.cond.Wait()
			continue
		}
		obsolete := p.obsolete
		p.obsolete = nil
		p.mu.Unlock()
		err = p.removeFiles(obsolete)
		p.mu.Lock()
		if err != nil {
			return false, err
		}
	}
	if p.stop {
		return false, errStopped
	}
	return p.urgent > 0 || p.averageWrite >= largeWrite, nil
}

// canWait reports whether preparing the next log segment can wait, because the current segment
// still has enough free space. The caller holds mu.
func (p *preparer) canWait() bool {
	return p.currentSize > 0 && float64(p.currentUsed)/float64(p.currentSize) <= p.zeroAt
}

// setCurrent tells the preparer how full the current segment is, after a write of the given number
// of bytes. The preparer uses this to pace its work on the next segment.
func (p *preparer) setCurrent(seg *segment, written int64) {
	p.mu.Lock()
	p.currentUsed = seg.used.Load() * sectorSize
	p.currentSize = seg.size
	p.averageWrite += (written - p.averageWrite) / 16
	hasWork := p.hasWork()
	needsZeros := len(p.ready) == 0 && !p.canWait()
	p.mu.Unlock()
	if p.options.Synchronous && hasWork {
		p.prepare()
	}
	if needsZeros { // other changes signal p.cond themselves
		p.cond.Broadcast()
	}
}

// take returns a segment with space for the given number of sectors. After an error
// that matches ENOSPC, nothing has changed.
func (p *preparer) take(sectors int64) (*segment, error) {
	seg := p.popReady()
	if seg == nil {
		var err error
		seg, err = p.prepareNow()
		if err != nil {
			return nil, err
		}
	}
	p.cond.Broadcast()
	if size := (sectors + 1) * sectorSize; seg.size < size {
		if err := seg.file.Allocate(0, size); err != nil {
			p.putBack(seg)
			return nil, err
		}
		seg.size = size // the next sync of the segment makes the new size durable
	}
	return seg, nil
}

// takeIntact returns a segment with space for the given number of sectors, like [preparer.take]. It
// also repairs the segment's file if another program has changed it.
func (p *preparer) takeIntact(sectors int64) (*segment, error) {
	seg, err := p.take(sectors)
	if err != nil {
		return nil, err
	}
	if err := seg.restoreUnused(); err != nil {
		p.putBack(seg)
		return nil, err
	}
	return seg, nil
}

func (p *preparer) putBack(seg *segment) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.ready = append([]*segment{seg}, p.ready...)
}

func (p *preparer) popReady() *segment {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.ready) == 0 {
		return nil
	}
	seg := p.ready[0]
	p.ready = p.ready[1:]
	p.currentUsed = 0 // seg becomes the current segment, so the zeros for the next segment can wait
	return seg
}

// prepareNow returns the next segment, and creates it at once if none is ready.
func (p *preparer) prepareNow() (*segment, error) {
	p.lockUrgent()
	defer p.unlockUrgent()
	if seg := p.popReady(); seg != nil {
		return seg, nil
	}
	p.prepare()
	if seg := p.popReady(); seg != nil {
		return seg, nil
	}
	p.mu.Lock()
	err := p.err
	hasReserve := p.hasReserve
	p.mu.Unlock()
	if err != nil {
		return nil, err
	}
	// The disk is full. Use the space that was reserved for this case.
	if hasReserve {
		seg, err := p.useReserve()
		isUnusable := vfs.IsNoSpace(err) || errors.Is(err, errReserveDeleted)
		if !isUnusable {
			return seg, err
		}
	}
	// As a last resort, try a small segment.
	return p.makeSegment("", p.smallSize())
}

// lockUrgent locks fileMu with priority. The current holder of fileMu may be in a long pause in
// p.throttle. lockUrgent ends that pause, and prevents new ones until unlockUrgent is called.
func (p *preparer) lockUrgent() {
	p.mu.Lock()
	p.urgent++
	p.mu.Unlock()
	p.cond.Broadcast()
	p.fileMu.Lock()
}

func (p *preparer) unlockUrgent() {
	p.fileMu.Unlock()
	p.mu.Lock()
	p.urgent--
	p.mu.Unlock()
}

func (p *preparer) retry() {
	p.lockUrgent()
	p.prepare()
	p.unlockUrgent()
}

// discard schedules the removal of segments.
func (p *preparer) discard(segs []*segment) error {
	p.mu.Lock()
	p.obsolete = append(p.obsolete, segs...)
	p.blocked = false
	p.mu.Unlock()
	if p.options.Synchronous {
		p.prepare()
	}
	p.cond.Broadcast()
	return p.failure()
}

// removeFiles removes the files of the given segments. It may keep one file for reuse as a later
// segment. That file gets a name that Open does not read.
func (p *preparer) removeFiles(segs []*segment) error {
	for _, seg := range segs {
		closed, err := seg.release() // a file that a reader still uses must not be overwritten
		if err != nil {
			return err
		}
		p.mu.Lock()
		keep := closed && p.wantsToRecycle(seg)
		p.mu.Unlock()
		if !keep || seg.suspect {
			if err := p.fs.Remove(seg.path); err != nil && !errors.Is(err, os.ErrNotExist) {
				return fmt.Errorf("remove log segment: %w", err)
			}
			continue
		}
		spare := seg.path + freeSuffix
		if err := p.fs.Rename(seg.path, spare); err != nil {
			return fmt.Errorf("remove log segment: %w", err)
		}
		p.mu.Lock()
		p.recycled = spare
		p.mu.Unlock()
	}
	if len(segs) == 0 {
		return nil
	}
	// Sync the directory: a reused file must not be overwritten until its rename is durable.
	if err := p.fs.SyncDir(p.dir); err != nil {
		return fmt.Errorf("remove log segment: %w", err)
	}
	return nil
}

// wantsToRecycle reports whether the file of an obsolete segment should be reused for the next
// segment. The caller holds mu.
func (p *preparer) wantsToRecycle(seg *segment) bool {
	// Check whether new segment files are being pre-filled with zeros. Reusing a file pays off only
	// then, because its old data must always be overwritten with zeros.
	writesZeros := !p.options.Synchronous && p.averageWrite < largeWrite
	return writesZeros && p.recycled == "" && seg.size == p.nextSize
}

func (p *preparer) failure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

func (p *preparer) close() error {
	p.mu.Lock()
	p.stop = true
	p.mu.Unlock()
	p.cond.Broadcast()
	if p.done != nil {
		<-p.done
	}
	p.fileMu.Lock()
	defer p.fileMu.Unlock()
	p.mu.Lock()
	ready, obsolete := p.ready, p.obsolete
	p.ready = nil
	p.obsolete = nil
	p.mu.Unlock()
	// Obsolete segments can normally be left for the next Open to remove. But a damaged one would
	// make Open fail, so in that case remove them now.
	if slices.ContainsFunc(obsolete, func(seg *segment) bool { return seg.suspect }) {
		err := p.removeFiles(obsolete)
		return releaseAll(err, ready)
	}
	return releaseAll(nil, slices.Concat(ready, obsolete))
}
