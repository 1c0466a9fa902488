package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"unsafe"

	"github.com/concord-kv/concord/kv"
)

const (
	// loadLeafItems is the number of keys per leaf after loading. It is less than the maximum,
	// so that the next insert does not split the leaf.
	loadLeafItems     = 14
	loadInnerChildren = 30
	// maxHistory is the maximum number of revisions between the compacted and the current revision.
	maxHistory = 1 << 32
	maxKeys    = 1 << 32
	maxLarge   = 1 << 40
)

// loader reads a stream that [View.WriteTo] wrote. One goroutine reads chunks, and several
// goroutines decode them. The goroutine that calls Load adds the keys to the tree in order.
type loader struct {
	s              *Store
	r              io.Reader
	rev, compacted kv.Revision
	keyBound       int64

	jobs, ordered chan *loadChunk
	buffers       chan []byte
	stop          chan struct{}
	wait          sync.WaitGroup

	mu sync.Mutex // guards the growth of the index

	// Owned by the caller of Load.
	builder treeBuilder
	totals  loadTotals
	subs    []subChange
	// The oldest version loaded so far for the current key. If the key continues in the next
	// snapshot chunk, its remaining versions are linked to this one.
	oldest ref
}

type loadTotals struct{ keys, live, versions, bytes, history int64 }

// subChange is a change that is not the first one of its revision. The field sub is its position
// among the changes of the revision.
type subChange struct {
	rev kv.Revision
	sub int64
	ref ref
}

// loadChunk is one chunk of the stream.
type loadChunk struct {
	kind    uint32
	payload []byte
	large   []largeValue
	done    chan struct{}

	// Set by the decoder before done is closed.
	err       error
	keys      []ref
	totals    loadTotals
	subs      []subChange
	continued ref // newest of the versions that belong to the last key of the previous chunk
	oldest    ref
}

type largeValue struct {
	slot  uint32
	bytes []byte
}

// Load fills a new store with the output of [View.WriteTo]. parallel is the number of goroutines
// that decode; 0 means GOMAXPROCS. Load does not read beyond the end of the stream. If the stream
// is invalid, it returns a [kv.Error] with code DataLoss. After an error, only Close may be called.
func (s *Store) Load(r io.Reader, parallel int) error {
	if s.Revision() != 1 || s.hash.keys.Load() != 0 {
		panic("mvcc: Load into a store that is not new")
	}
	if parallel <= 0 {
		parallel = runtime.GOMAXPROCS(0)
	}
	l := &loader{s: s, r: r}
	if err := l.header(); err != nil {
		return err
	}
	s.hash.presize(l.keyBound)
	l.builder.s = s
	l.jobs = make(chan *loadChunk, parallel)
	l.ordered = make(chan *loadChunk, 2*parallel)
	l.buffers = make(chan []byte, 4*parallel)
	l.stop = make(chan struct{})
	l.wait.Go(l.read)
	for range parallel {
		l.wait.Go(l.decode)
	}
	err := l.assemble()
	close(l.stop)
	l.wait.Wait()
	if err != nil {
		return fmt.Errorf("load snapshot: %w", err)
	}
	return l.finish()
}

func corrupt(format string, args ...any) error {
	return kv.Errorf(kv.DataLoss, format, args...)
}

func (l *loader) header() error {
	var b [headerSize]byte
	if _, err := io.ReadFull(l.r, b[:]); err != nil {
		return fmt.Errorf("load snapshot: read header: %w", truncatedError(err))
	}
	if string(b[:8]) != streamMagic {
		return corrupt("load snapshot: unsupported format: the key space starts with %q", b[:8])
	}
	l.rev = kv.Revision(binary.LittleEndian.Uint64(b[8:]))
	l.compacted = kv.Revision(binary.LittleEndian.Uint64(b[16:]))
	l.keyBound = int64(binary.LittleEndian.Uint64(b[24:]))
	switch {
	case l.rev < 1 || l.compacted < 0 || l.compacted > l.rev:
		return corrupt("load snapshot: invalid revision %d or compacted revision %d", l.rev, l.compacted)
	case l.rev-l.compacted > maxHistory:
		return corrupt("load snapshot: the history of %d revisions exceeds the limit", l.rev-l.compacted)
	case l.keyBound < 0 || l.keyBound > maxKeys:
		return corrupt("load snapshot: invalid number of keys %d", l.keyBound)
	}
	return nil
}

func truncatedError(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return corrupt("the stream is truncated")
	}
	return err
}

func (l *loader) read() {
	defer close(l.jobs)
	defer close(l.ordered)
	for {
		job, err := l.readChunk()
		if err != nil {
			job = &loadChunk{kind: chunkEnd, err: err, done: make(chan struct{})}
		}
		end := job.kind == chunkEnd
		if end {
			close(job.done)
		}
		select {
		case l.ordered <- job:
		case <-l.stop:
			return
		}
		if end {
			return
		}
		select {
		case l.jobs <- job:
		case <-l.stop:
			close(job.done)
			return
		}
	}
}

func (l *loader) readHeader() (kind, large uint32, size int64, err error) {
	var b [chunkHeader]byte
	if _, err := io.ReadFull(l.r, b[:]); err != nil {
		return 0, 0, 0, truncatedError(err)
	}
	size = int64(binary.LittleEndian.Uint64(b[8:]))
	return binary.LittleEndian.Uint32(b[:]), binary.LittleEndian.Uint32(b[4:]), size, nil
}

func (l *loader) readChunk() (*loadChunk, error) {
	kind, large, size, err := l.readHeader()
	recordsFit := size > 0 && size <= maxChunk
	wrongRecordsSize := kind == chunkRecords && !recordsFit
	wrongEndSize := kind == chunkEnd && size != 16
	switch {
	case err != nil:
		return nil, err
	case wrongEndSize || wrongRecordsSize:
		return nil, corrupt("a chunk of kind %d has an invalid length of %d bytes", kind, size)
	case kind != chunkEnd && kind != chunkRecords:
		return nil, corrupt("found a chunk of kind %d instead of records or the end", kind)
	case large > 16:
		return nil, corrupt("%d large values follow one chunk, more than the limit of 16", large)
	}
	job := &loadChunk{kind: kind, done: make(chan struct{})}
	select {
	case job.payload = <-l.buffers:
	default:
	}
	if int64(cap(job.payload)) < size {
		job.payload = make([]byte, max(size, chunkBytes+chunkBytes/4))
	}
	job.payload = job.payload[:size]
	if _, err := io.ReadFull(l.r, job.payload); err != nil {
		return nil, truncatedError(err)
	}
	for range large {
		value, err := l.readLarge()
		if err != nil {
			return nil, err
		}
		job.large = append(job.large, value)
	}
	return job, nil
}

func (l *loader) readLarge() (v largeValue, err error) {
	kind, _, size, err := l.readHeader()
	if err != nil {
		return v, err
	}
	if kind != chunkLarge || size < largeRecord/2 || size > maxLarge {
		return v, corrupt("found a chunk of kind %d with %d bytes instead of a large value", kind, size)
	}
	room := maxVersionHeader + roundUp8(size)
	p, err := tryMapMemory(room) // an invalid length must not end the process
	if err != nil {
		return v, corrupt("cannot allocate a value of %d bytes: %w", size, err)
	}
	unmapMemory(p, room)
	r, p := l.s.mem.allocLarge(room, 0)
	v = largeValue{slot: r.slot(), bytes: unsafe.Slice((*byte)(unsafe.Add(p, maxVersionHeader)), size)}
	if _, err := io.ReadFull(l.r, v.bytes); err != nil {
		return v, truncatedError(err)
	}
	return v, nil
}

func (l *loader) checkMemory() error {
	limit := l.s.maxLoadBytes
	if limit == 0 || l.s.mem.mapped.Load() <= limit {
		return nil
	}
	return kv.Errorf(kv.ResourceExhausted, "the data needs more than %d MiB, which exceeds the memory limit; "+
		"give this member more memory and raise its --memory-limit", limit>>20)
}

func (l *loader) assemble() error {
	for job := range l.ordered {
		<-job.done
		if job.err != nil {
			return job.err
		}
		if job.kind == chunkEnd {
			return l.checkEnd(job.payload)
		}
		if err := l.addChunk(job); err != nil {
			return err
		}
		if err := l.checkMemory(); err != nil {
			return err
		}
		select {
		case l.buffers <- job.payload:
		default:
		}
	}
	return corrupt("the stream has no end chunk")
}

func (l *loader) checkEnd(b []byte) error {
	keys, versions := binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])
	if uint64(l.totals.keys) != keys || uint64(l.totals.versions) != versions {
		return corrupt("read %d keys and %d versions, but the end chunk states %d and %d", l.totals.keys, l.totals.versions, keys, versions)
	}
	return nil
}

func (l *loader) addChunk(job *loadChunk) error {
	s := l.s
	if job.continued != 0 {
		if err := l.addContinued(job.continued); err != nil {
			return err
		}
	}
	if n := len(l.builder.items); n > 0 && len(job.keys) > 0 {
		last, first := s.key(ref(l.builder.items[n-1])).bytes(), s.key(job.keys[0]).bytes()
		if bytes.Compare(last, first) >= 0 {
			return corrupt("key %.64q follows key %.64q, which is not in ascending order", first, last)
		}
	}
	for _, r := range job.keys {
		l.builder.add(r)
	}
	l.oldest = job.oldest
	l.subs = append(l.subs, job.subs...)
	l.totals.keys += job.totals.keys
	l.totals.live += job.totals.live
	l.totals.versions += job.totals.versions
	l.totals.bytes += job.totals.bytes
	l.totals.history += job.totals.history
	return nil
}

// addContinued handles a key whose versions are split across two snapshot chunks. It links the
// versions from this chunk to those from the previous one.
func (l *loader) addContinued(newest ref) error {
	s := l.s
	if l.oldest == 0 {
		return corrupt("the first chunk continues an entry")
	}
	above := s.version(l.oldest)
	if above.mod() <= l.compacted || s.version(newest).mod() >= above.mod() {
		return corrupt("revision %d cannot continue an entry after revision %d", s.version(newest).mod(), above.mod())
	}
	above.setPrev(newest)
	for r := newest; r != 0; r = s.version(r).prev() {
		s.version(r).setKey(above.key())
	}
	return nil
}

// finish ends the loading of a snapshot. It completes the key tree and the revision index, and
// makes the state visible to readers.
func (l *loader) finish() error {
	s := l.s
	slices.SortFunc(l.subs, func(a, b subChange) int {
		return cmp.Or(cmp.Compare(a.rev, b.rev), cmp.Compare(a.sub, b.sub))
	})
	for from := 0; from < len(l.subs); {
		rev := l.subs[from].rev
		refs := []ref{ref(s.index.get(rev))}
		for ; from < len(l.subs) && l.subs[from].rev == rev; from++ {
			if refs[0] == 0 || l.subs[from].sub != int64(len(refs)) {
				return corrupt("load snapshot: change %d of revision %d is missing", len(refs)-boolToInt(refs[0] == 0), rev)
			}
			refs = append(refs, l.subs[from].ref)
		}
		s.index.set(rev, s.writeList(refs, rev))
	}
	l.builder.finish()
	s.hash.usedSlots = uint64(l.totals.keys)
	if s.hash.usedSlots > uint64(l.keyBound)/2 {
		s.hash.tables.Load().current.adviseHuge()
	}
	s.counts.keys.Store(l.totals.live)
	s.counts.versions.Store(l.totals.versions)
	s.counts.live.Store(l.totals.bytes)
	s.counts.history.Store(l.totals.history)
	s.compacted.Store(int64(l.compacted))
	s.compact = compaction{next: max(l.compacted, 1), target: l.compacted, prunedRevision: l.compacted}
	s.rev.Store(int64(l.rev))
	s.hub.notified.Store(int64(l.rev))
	return nil
}
