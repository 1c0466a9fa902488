package schedule

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
)

const (
	// maxUnverified is how many uploads can wait to be read back: those of about a day. For older
	// ones, only the size is checked.
	maxUnverified = 10_000
	// verifiedPerUpload limits how long a backlog of downloads delays the next upload.
	verifiedPerUpload = 10
)

// errOtherData means that an object was read back, and differs from what was written.
var errOtherData = errors.New("returned other data than was written")

// unverifiedUpload is a stored upload of log entries that could not be read back yet.
type unverifiedUpload struct {
	name string
	last uint64 // the index of its last entry
	sum  []byte
}

// byteCount counts the bytes that are written to it.
type byteCount int64

func (c *byteCount) Write(p []byte) (int, error) {
	*c += byteCount(len(p))
	return len(p), nil
}

// put stores the callback's output as a compressed and encrypted backup object. It returns the
// object's size and SHA-256 checksum.
func (s *scheduler) put(ctx context.Context, name string, write func(io.Writer) error) (size int64, sum []byte, err error) {
	written := sha256.New()
	var count byteCount
	err = s.Store.Put(ctx, name, func(w io.Writer) error { return archive.Write(io.MultiWriter(w, written, &count), s.Recipients, write) })
	if err != nil {
		return 0, nil, fmt.Errorf("write to %v: %w", s.Store, err)
	}
	return int64(count), written.Sum(nil), nil
}

// verify reads an object back, and deletes it if its checksum is not sum.
func (s *scheduler) verify(ctx context.Context, name string, sum []byte) error {
	read, err := s.readBack(ctx, name)
	if err != nil || bytes.Equal(sum, read) {
		return err
	}
	err = fmt.Errorf("%v %w to %s; check the storage", s.Store, errOtherData, name)
	return errors.Join(err, s.Store.Delete(ctx, name))
}

// isLost reports whether an error of verify proves that the object must be stored again. After any
// other error, only the download is repeated.
func isLost(err error) bool { return errors.Is(err, errOtherData) || errors.Is(err, fs.ErrNotExist) }

// verifyLater adds u to the uploads that verifyUploads reads back.
func (t *term) verifyLater(u unverifiedUpload) {
	if len(t.unverified) == maxUnverified {
		t.unverified = t.unverified[1:]
	}
	t.unverified = append(t.unverified, u)
}

// verifyUploads repeats the failed downloads of uploads. It requests a full backup if an upload
// turns out to be lost.
func (t *term) verifyUploads(ctx context.Context) {
	for range min(len(t.unverified), verifiedPerUpload) {
		u := t.unverified[0]
		isNeeded := u.last >= t.verified.Last // older uploads can have expired
		if isNeeded {
			err := t.verify(ctx, u.name, u.sum)
			if isLost(err) {
				t.requestFull(err)
			} else if err != nil {
				t.result(ctx, verifying, err)
				return
			}
		}
		t.unverified = t.unverified[1:]
	}
	if len(t.unverified) == 0 {
		t.result(ctx, verifying, nil)
	}
}

// readBack returns the SHA-256 checksum of a stored object.
func (s *scheduler) readBack(ctx context.Context, name string) (sum []byte, err error) {
	read := sha256.New()
	err = get(ctx, s.Store, name, func(stored io.Reader) error {
		_, err := io.Copy(read, stored)
		return err
	})
	return read.Sum(nil), err
}

func get(ctx context.Context, store destination.Store, name string, use func(io.Reader) error) error {
	stored, err := store.Get(ctx, name)
	if err == nil {
		err = errors.Join(use(stored), stored.Close())
	}
	if err != nil {
		return fmt.Errorf("read %s back from %v: %w", name, store, err)
	}
	return nil
}
