package schedule

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"github.com/concord-kv/concord/internal/backup/archive"
	"github.com/concord-kv/concord/internal/backup/destination"
)

// put stores the callback's output as a compressed and encrypted backup object. It returns the
// object's size and SHA-256 checksum. To verify the upload, put reads the object back. If the
// checksum differs, put deletes the object and returns an error.
func (s *scheduler) put(ctx context.Context, name string, write func(io.Writer) error) (size int64, sum []byte, err error) {
	written := sha256.New()
	err = s.Store.Put(ctx, name, func(w io.Writer) error { return archive.Write(io.MultiWriter(w, written), s.Recipients, write) })
	if err != nil {
		return 0, nil, fmt.Errorf("write to %v: %w", s.Store, err)
	}
	size, read, err := s.readBack(ctx, name)
	if err != nil {
		return 0, nil, err
	}
	sum = written.Sum(nil)
	if !bytes.Equal(sum, read) {
		err := fmt.Errorf("%v returned other data than was written to %s; check the storage", s.Store, name)
		return 0, nil, errors.Join(err, s.Store.Delete(ctx, name))
	}
	return size, sum, nil
}

// readBack returns the size and the SHA-256 checksum of a stored object.
func (s *scheduler) readBack(ctx context.Context, name string) (size int64, sum []byte, err error) {
	read := sha256.New()
	err = get(ctx, s.Store, name, func(stored io.Reader) (err error) {
		size, err = io.Copy(read, stored)
		return err
	})
	return size, read.Sum(nil), err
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
