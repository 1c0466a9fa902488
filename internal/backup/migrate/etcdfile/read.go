package etcdfile

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/concord-kv/concord/kv"
)

// openTimeout limits how long bbolt waits for the lock of a file.
const openTimeout = 10 * time.Second

// File is an open etcd database file: a snapshot, or member/snap/db in the data
// directory of a stopped member. It contains the latest version of each key. After
// Close, slices from it are invalid.
type File struct {
	db *bbolt.DB
	tx *bbolt.Tx
	// Revision is the last revision in the file. Version is the etcd version of the file format, as
	// x.y.z; it is empty in files of releases before etcd 3.6.
	Revision kv.Revision
	Version  string
	// Leases is sorted by ID. It contains the TTL of each lease and, if the file has
	// it, the remaining time.
	Leases []kv.LeaseResult
	// Protected is true if authentication was enabled, or if the file leaves that open.
	Protected bool
	// Users and Roles are sorted by name.
	Users []kv.User
	Roles []kv.AuthRole
	// Snapshot is true if the file has a checksum. The database of a member has none, and lacks the
	// writes that are only in the member's log.
	Snapshot bool

	latest []entry // sorted by key
}

// entry is the last record of a key.
type entry struct{ key, record []byte }

// Open opens a file and builds an index of the latest version of each key. The index needs about 50
// bytes of memory per record.
//
// If the file is a snapshot that ends with a checksum, Open verifies the checksum. In a file
// without a checksum, Open detects truncation and an invalid structure, but not damaged values. The
// same is true for etcd.
func Open(path string) (_ *File, err error) {
	size, err := verifyChecksum(path)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	f := &File{Snapshot: size%sectorBytes == sha256.Size}
	// bbolt panics if a page is invalid, and an invalid length can cause a read beyond the mapped
	// file. bbolt's Check method cannot be used here, because it panics in another goroutine.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = errDamaged("%v", r)
		}
		if err != nil {
			_ = f.Close()
			err = fmt.Errorf("open %s: %w", path, err)
		}
	}()
	f.db, err = bbolt.Open(path, 0o400, &bbolt.Options{ReadOnly: true, Timeout: openTimeout})
	if err != nil {
		return nil, err
	}
	f.tx, err = f.db.Begin(false)
	if err != nil {
		return nil, err
	}
	wholeSectors := f.Snapshot || size%sectorBytes == 0
	if size < f.tx.Size() || !wholeSectors {
		return nil, errDamaged("it is truncated after %d bytes", size)
	}
	return f, f.load()
}

// Close closes the file.
func (f *File) Close() error {
	var err error
	if f.tx != nil {
		err = f.tx.Rollback()
	}
	if f.db != nil {
		closeErr := f.db.Close()
		if err == nil {
			err = closeErr
		}
	}
	return err
}

func errDamaged(format string, args ...any) error {
	return kv.Errorf(kv.DataLoss, "the file is damaged or not an etcd database: %s: %w", fmt.Sprintf(format, args...), kv.ErrCorrupt)
}

// sectorBytes divides the size of each file without a checksum. Source: package etcdutl/snapshot of
// etcd.
const sectorBytes = 512

// verifyChecksum verifies the checksum at the end of a snapshot, if there is one. It returns the
// size of the file.
func verifyChecksum(path string) (size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	size = info.Size()
	if size%sectorBytes != sha256.Size || size == sha256.Size {
		return size, nil
	}
	h := sha256.New()
	if _, err := io.CopyN(h, f, size-sha256.Size); err != nil {
		return 0, err
	}
	want, err := io.ReadAll(f)
	if err == nil && !bytes.Equal(want, h.Sum(nil)) {
		err = errDamaged("wrong checksum")
	}
	return size, err
}

func (f *File) load() error {
	keys := f.tx.Bucket([]byte(bucketKey))
	if keys == nil {
		return errDamaged("the key bucket is missing")
	}
	f.Revision = 1
	if err := keys.ForEach(f.addRecord); err != nil {
		return err
	}
	f.keepLatest()
	if meta := f.tx.Bucket([]byte(bucketMeta)); meta != nil {
		f.Version = string(meta.Get([]byte("storageVersion")))
		// A compaction can remove the records of the last revisions, if they were deletions.
		for _, name := range []string{"scheduledCompactRev", "finishedCompactRev"} {
			if compacted := meta.Get([]byte(name)); len(compacted) >= revisionBytes {
				f.Revision = max(f.Revision, kv.Revision(binary.BigEndian.Uint64(compacted)))
			}
		}
	}
	if err := f.loadAuth(); err != nil {
		return err
	}
	return f.forEach(bucketLease, func(value []byte) error {
		var l kv.LeaseResult
		err := forEachField(value, func(field protowire.Number, n uint64, _ []byte) {
			switch field {
			case fieldLeaseID:
				l.ID = kv.LeaseID(n)
			case fieldLeaseTTL:
				l.TTL = time.Duration(n) * time.Second
			case fieldLeaseLeft:
				l.Left = time.Duration(n) * time.Second
			}
		})
		f.Leases = append(f.Leases, l)
		return err
	})
}

// addRecord adds a record of etcd's key bucket to the index. The caller must add the
// records in revision order.
func (f *File) addRecord(revision, record []byte) error {
	tombstone := len(revision) == revisionBytes+1 && revision[revisionBytes] == tombstoneMark
	if len(revision) != revisionBytes && !tombstone {
		return errDamaged("invalid revision with %d bytes", len(revision))
	}
	main := kv.Revision(binary.BigEndian.Uint64(revision))
	if main < f.Revision {
		return errDamaged("revision %d follows revision %d", main, f.Revision)
	}
	f.Revision = main
	e := entry{record: record}
	if err := forEachField(record, func(field protowire.Number, _ uint64, b []byte) {
		if field == fieldKey {
			e.key = b
		}
	}); err != nil {
		return err
	}
	if tombstone {
		e.record = nil
	}
	if len(e.key) > 0 { // etcdutl adds a record without a key to increase the revision
		f.latest = append(f.latest, e)
	}
	return nil
}

// keepLatest sorts the index by key. It removes deleted keys, and retains only the last record of
// each other key.
func (f *File) keepLatest() {
	slices.SortStableFunc(f.latest, func(a, b entry) int { return bytes.Compare(a.key, b.key) })
	kept := f.latest[:0]
	for i, e := range f.latest {
		last := i+1 == len(f.latest) || !bytes.Equal(e.key, f.latest[i+1].key)
		if last && e.record != nil {
			kept = append(kept, e)
		}
	}
	clear(f.latest[len(kept):])
	f.latest = kept
}

// Len returns the number of keys.
func (f *File) Len() int { return len(f.latest) }

// Key returns the i-th key in key order. The slices in the result are valid until Close.
func (f *File) Key(i int) (kv.KeyValue, error) {
	var k kv.KeyValue
	err := forEachField(f.latest[i].record, func(field protowire.Number, n uint64, b []byte) {
		switch field {
		case fieldKey:
			k.Key = b
		case fieldCreate:
			k.CreateRevision = kv.Revision(n)
		case fieldMod:
			k.ModRevision = kv.Revision(n)
		case fieldVersion:
			k.Version = int64(n)
		case fieldValue:
			k.Value = b
		case fieldLease:
			k.Lease = kv.LeaseID(n)
		}
	})
	return k, err
}

// Search returns the index of the first key that is not less than key.
func (f *File) Search(key []byte) int {
	i, _ := slices.BinarySearchFunc(f.latest, key, func(e entry, key []byte) int { return bytes.Compare(e.key, key) })
	return i
}

// forEachField calls yield for each field of a protobuf message. It skips fields that are
// neither varints nor bytes.
func forEachField(msg []byte, yield func(field protowire.Number, n uint64, b []byte)) error {
	for len(msg) > 0 {
		field, kind, w := protowire.ConsumeTag(msg)
		if w < 0 {
			return errDamaged("%v", protowire.ParseError(w))
		}
		msg = msg[w:]
		var n uint64
		var b []byte
		switch kind {
		case protowire.VarintType:
			n, w = protowire.ConsumeVarint(msg)
		case protowire.BytesType:
			b, w = protowire.ConsumeBytes(msg)
		default:
			w = protowire.ConsumeFieldValue(field, kind, msg)
		}
		if w < 0 {
			return errDamaged("%v", protowire.ParseError(w))
		}
		msg = msg[w:]
		yield(field, n, b)
	}
	return nil
}
