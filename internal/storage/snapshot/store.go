package snapshot

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/internal/sys/posix"
)

const (
	suffix     = ".snap"
	tempSuffix = ".tmp"
	// syncBytes is the number of bytes written to a snapshot file between two syncs. Syncing more
	// data at once would delay the syncs of the write-ahead log.
	syncBytes = 8 << 20
)

// Store contains the snapshots of one member. All methods may be called concurrently.
type Store struct {
	fs        vfs.FS
	dir       string
	chunkSize int

	mu        sync.Mutex
	tempCount int
	files     []file // newest first, including damaged files
}

type file struct {
	meta     Meta
	path     string
	verified bool          // completely read or written by this process
	damage   *CorruptError // nil unless the file is known to be damaged
}

// Open opens the store in dir and creates the directory if it is missing. It removes the temporary
// files of interrupted writes. It returns ErrFormat if a file has a newer format.
func Open(fs vfs.FS, dir string, o Options) (*Store, error) {
	if o.ChunkSize == 0 {
		o.ChunkSize = bounds.SnapshotChunkBytes.Or(defaultChunkSize)
	}
	s := &Store{fs: fs, dir: dir, chunkSize: min(max(o.ChunkSize, 1), maxChunkSize)}
	if err := fs.MkdirAll(dir); err != nil {
		return nil, fmt.Errorf("create snapshot directory: %w", err)
	}
	names, err := fs.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	for _, name := range names {
		path := filepath.Join(dir, name)
		if strings.HasSuffix(name, tempSuffix) {
			if err := fs.Remove(path); err != nil {
				return nil, fmt.Errorf("cannot remove a temporary snapshot file: %w", err)
			}
			continue
		}
		if index, ok := parseFileName(name); ok {
			if err := s.inspect(path, index); err != nil {
				return nil, err
			}
		}
	}
	// Sync the directory, because an earlier process may have ended before it made its last rename
	// durable.
	if err := fs.SyncDir(dir); err != nil {
		return nil, fmt.Errorf("sync snapshot directory: %w", err)
	}
	return s, nil
}

func (s *Store) path(index uint64) string {
	return filepath.Join(s.dir, fmt.Sprintf("%016x%s", index, suffix))
}

func parseFileName(name string) (uint64, bool) {
	hex, ok := strings.CutSuffix(name, suffix)
	if !ok || len(hex) != 16 {
		return 0, false
	}
	n, err := strconv.ParseUint(hex, 16, 64)
	return n, err == nil
}

// inspect adds a snapshot file to s. It verifies only the header and the end record.
func (s *Store) inspect(path string, index uint64) error {
	r, err := openReader(s.fs, path)
	f := file{path: path, meta: Meta{Index: index}}
	if err == nil {
		f.meta = r.Meta()
		err = r.Close()
		if f.meta.Index != index {
			reason := fmt.Sprintf("the file contains the snapshot of index %d, which does not match its name", f.meta.Index)
			err = &CorruptError{File: path, Reason: reason}
			f.meta.Index = index
		}
	}
	damage, damaged := errors.AsType[*CorruptError](err)
	if err != nil && !damaged {
		return fmt.Errorf("open snapshot: %w", err)
	}
	f.damage = damage
	s.insert(f)
	return nil
}

func (s *Store) insert(f file) {
	s.files = slices.DeleteFunc(s.files, func(g file) bool { return g.meta.Index == f.meta.Index })
	s.files = append(s.files, f)
	slices.SortFunc(s.files, func(a, b file) int { return cmp.Compare(b.meta.Index, a.meta.Index) })
}

// List returns the snapshots, newest first. It omits damaged files, which Damaged returns.
func (s *Store) List() []Meta {
	s.mu.Lock()
	defer s.mu.Unlock()
	var metas []Meta
	for _, f := range s.files {
		if f.damage == nil {
			metas = append(metas, f.meta)
		}
	}
	return metas
}

// Incomplete returns the indexes of the snapshots whose files are missing or obviously damaged. It
// reads only the header and the end of each file, so it is much faster than Check. dir must be a
// path to the snapshot directory of s.
func (s *Store) Incomplete(dir string) (indexes []uint64) {
	for _, m := range s.List() {
		r, err := openReader(s.fs, filepath.Join(dir, filepath.Base(s.path(m.Index))))
		if err == nil {
			err = r.Close()
		}
		_, damaged := errors.AsType[*CorruptError](err)
		incomplete := damaged || errors.Is(err, os.ErrNotExist)
		_, findErr := s.find(m.Index)
		stillListed := findErr == nil // Retain can have removed the file meanwhile
		if incomplete && stillListed {
			indexes = append(indexes, m.Index)
		}
	}
	return indexes
}

// Damaged returns an error for each snapshot that is known to be damaged, newest first.
func (s *Store) Damaged() []*CorruptError {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []*CorruptError
	for _, f := range s.files {
		if f.damage != nil {
			all = append(all, f.damage)
		}
	}
	return all
}

// Create stores a snapshot of the state that the function write produces. It replaces a
// snapshot of the same index. On success, the file is durable and was read back and
// verified. The result is m with Size set.
//
// After an error the snapshot does not exist, with one exception: if only the sync of
// the directory failed, it may exist after the next Open.
func (s *Store) Create(m Meta, write func(io.Writer) error) (Meta, error) {
	return s.save(func(w io.Writer) (Meta, error) { return encode(w, m, s.chunkSize, write) })
}

// Receive reads from r a snapshot that another member has sent with SendTo, and stores it with the
// same guarantees as Create. It does not read beyond the end of the snapshot.
func (s *Store) Receive(r io.Reader) (Meta, error) {
	return s.save(func(w io.Writer) (Meta, error) {
		d, err := newDecoder(r, "", w)
		if err != nil {
			return Meta{}, err
		}
		return d.readAll()
	})
}

// save durably stores the snapshot file that the callback writes.
func (s *Store) save(fill func(io.Writer) (Meta, error)) (Meta, error) {
	s.mu.Lock()
	s.tempCount++
	temp := filepath.Join(s.dir, fmt.Sprintf("%d%s", s.tempCount, tempSuffix))
	s.mu.Unlock()
	f, err := s.fs.OpenFile(temp, os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return Meta{}, fmt.Errorf("create snapshot: %w", err)
	}
	m, err := fill(&fileWriter{file: f})
	if err == nil {
		err = f.Sync()
	}
	if err == nil {
		err = s.readBack(f, temp, m)
	}
	closeErr := f.Close()
	if err == nil {
		err = closeErr
	}
	if err != nil {
		return Meta{}, fmt.Errorf("write snapshot: %w", errors.Join(err, s.fs.Remove(temp)))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	path := s.path(m.Index)
	// Rename the file only now that it is synced and verified, so that a crash never leaves an
	// incomplete snapshot.
	if err := s.fs.Rename(temp, path); err != nil {
		return Meta{}, fmt.Errorf("rename snapshot: %w", errors.Join(err, s.fs.Remove(temp)))
	}
	// The name must be durable before the store lists the snapshot, because the caller then removes
	// log entries and older snapshots.
	if err := s.fs.SyncDir(s.dir); err != nil {
		return Meta{}, fmt.Errorf("rename snapshot: %w", err)
	}
	s.insert(file{meta: m, path: path, verified: true})
	return m, nil
}

// MoveTo durably moves the snapshot at index to another store. It needs no disk space, unless the
// stores are on different file systems.
func (s *Store) MoveTo(to *Store, index uint64) error {
	f, err := s.find(index)
	if err != nil {
		return err
	}
	target := to.path(index)
	err = s.fs.Rename(f.path, target)
	if posix.IsError(err, syscall.EXDEV) {
		err = s.copyTo(to, index)
	}
	if err == nil { // the new name must be durable before the original is removed
		err = s.fs.SyncDir(to.dir)
	}
	if err != nil {
		return fmt.Errorf("move snapshot: %w", err)
	}
	to.mu.Lock()
	to.insert(file{meta: f.meta, path: target})
	to.mu.Unlock()
	return s.Remove(index)
}

func (s *Store) copyTo(to *Store, index uint64) error {
	r, err := s.Open(index)
	if err != nil {
		return err
	}
	_, err = to.save(r.verify)
	return errors.Join(err, r.Close())
}

// readBack verifies a file that was just written and synced.
func (s *Store) readBack(f vfs.File, name string, want Meta) error {
	vfs.DropCache(f) // the cache would hide a write that the disk has lost, and the older snapshot would then be removed
	r, err := NewReader(f, name)
	if err != nil {
		return err
	}
	got, err := r.verify(nil)
	if err != nil {
		return err
	}
	sameSnapshot := got.Index == want.Index && got.Term == want.Term && got.Size == want.Size
	if !sameSnapshot {
		return &CorruptError{File: name, Reason: "the file on disk contains a different snapshot than the one written"}
	}
	return nil
}

// fileWriter appends to a file and syncs it after every syncBytes bytes.
type fileWriter struct {
	file   vfs.File
	offset int64
	dirty  int64
}

func (w *fileWriter) Write(p []byte) (int, error) {
	n, err := w.file.WriteAt(p, w.offset)
	w.offset += int64(n)
	w.dirty += int64(n)
	if err == nil && w.dirty >= syncBytes {
		w.dirty = 0
		err = w.file.Sync()
	}
	return n, err
}

// find returns the file of an intact snapshot.
func (s *Store) find(index uint64) (file, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.files {
		if f.meta.Index == index {
			if f.damage != nil {
				return file{}, f.damage
			}
			return f, nil
		}
	}
	return file{}, fmt.Errorf("%w: index %d", ErrNotFound, index)
}

// Open opens the snapshot at index for reading. It remains readable until the Reader is
// closed, even if Retain removes the file.
func (s *Store) Open(index uint64) (*Reader, error) {
	f, err := s.find(index)
	if err != nil {
		return nil, err
	}
	r, err := openReader(s.fs, f.path)
	if err != nil {
		return nil, fmt.Errorf("open snapshot: %w", err)
	}
	return r, nil
}

// SendTo writes the snapshot file to w and verifies it at the same time. If the file is damaged, it
// stops at the damage and returns a *CorruptError, and List no longer returns the snapshot.
func (s *Store) SendTo(index uint64, w io.Writer) error {
	r, err := s.Open(index)
	if err == nil {
		_, err = r.verify(w)
		err = errors.Join(err, r.Close())
	}
	if _, damaged := errors.AsType[*CorruptError](err); damaged || isUnreadable(err) {
		_, _ = s.Check(s.dir, index, io.Discard) // records the damage if another read confirms it
	}
	return err
}

func isUnreadable(err error) bool {
	return errors.Is(err, os.ErrNotExist) || posix.IsError(err, syscall.EIO)
}

// Verify verifies the complete snapshot at index. If it is damaged, List no longer returns it.
func (s *Store) Verify(index uint64) (Meta, error) { return s.Check(s.dir, index, nil) }

// Check is like Verify, but opens the snapshot file in dir, which must be a path to the store's
// directory.
//
// If w is not nil:
//   - It receives all bytes that are read. It can block to slow down the check, or return an error
//     to abort it.
//   - A file that is missing, or that the disk cannot open, also counts as damaged.
func (s *Store) Check(dir string, index uint64, w io.Writer) (m Meta, err error) {
	known, err := s.find(index)
	if err != nil {
		return Meta{}, err
	}
	path := filepath.Join(dir, filepath.Base(known.path))
	m, err = s.readFromDisk(path, w)
	if _, damaged := errors.AsType[*CorruptError](err); damaged {
		// Confirm the damage with a second read, because faulty RAM can also cause a checksum
		// error. A needless repair could overwrite an intact file with data from that RAM.
		m, err = s.readFromDisk(path, w)
	}
	if w != nil && isUnreadable(err) {
		err = &CorruptError{File: known.path, Reason: err.Error()}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	damage, damaged := errors.AsType[*CorruptError](err)
	for i := range s.files {
		f := &s.files[i]
		if f.meta.Index != index {
			continue
		}
		if damaged {
			f.damage = damage
		}
		if err == nil {
			f.verified = true
		}
	}
	return m, err
}

// readFromDisk verifies a snapshot file. It first drops the file from the OS page cache, so that
// the data really comes from the disk.
func (s *Store) readFromDisk(path string, w io.Writer) (Meta, error) {
	r, err := openReader(s.fs, path)
	if err != nil {
		return Meta{}, err
	}
	vfs.DropCache(r.file)
	m, err := r.verify(w)
	return m, errors.Join(err, r.Close())
}

// Retain removes the snapshots that are older than the newest n intact ones; n is at least
// 1. Before it removes a file, it verifies the retained snapshots, unless this process has
// already verified them.
func (s *Store) Retain(n int) error {
	n = max(n, 1)
	s.mu.Lock()
	files := slices.Clone(s.files)
	s.mu.Unlock()
	if len(files) <= n {
		return nil
	}
	retained := 0
	for _, f := range files {
		if retained == n {
			if err := s.Remove(f.meta.Index); err != nil {
				return err
			}
			continue
		}
		// Do not count a damaged snapshot among the n snapshots to keep. Otherwise, Retain could
		// remove the only intact snapshot.
		if f.damage != nil {
			continue
		}
		if !f.verified {
			_, err := s.Verify(f.meta.Index)
			if _, damaged := errors.AsType[*CorruptError](err); damaged {
				continue
			}
			if err != nil {
				return fmt.Errorf("verify snapshot: %w", err)
			}
		}
		retained++
	}
	return nil
}

// Remove removes the snapshot at index, if it exists. The file can return after a power failure.
func (s *Store) Remove(index uint64) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.files, func(f file) bool { return f.meta.Index == index })
	if i < 0 {
		return nil
	}
	if err := s.fs.Remove(s.files[i].path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove snapshot: %w", err)
	}
	s.files = slices.Delete(s.files, i, i+1)
	return nil
}
