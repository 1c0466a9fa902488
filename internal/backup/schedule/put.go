package schedule

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"

	"github.com/concord-kv/concord/internal/backup/archive"
)

// put compresses, encrypts and stores the output of write. Then it reads the object back and compares
// its SHA-256 checksum, which it returns. It deletes an object that differs.
func (s *scheduler) put(ctx context.Context, name string, write func(io.Writer) error) (size int64, sum []byte, err error) {
	written, read := sha256.New(), sha256.New()
	err = s.Store.Put(ctx, name, func(w io.Writer) error { return archive.Write(io.MultiWriter(w, written), s.Recipients, write) })
	if err != nil {
		return 0, nil, fmt.Errorf("write to %v: %w", s.Store, err)
	}
	stored, err := s.Store.Get(ctx, name)
	if err == nil {
		size, err = io.Copy(read, stored)
		err = errors.Join(err, stored.Close())
	}
	if err != nil {
		return 0, nil, fmt.Errorf("read %s back from %v: %w", name, s.Store, err)
	}
	if sum = written.Sum(nil); !bytes.Equal(sum, read.Sum(nil)) {
		err := fmt.Errorf("%v returned other data than was written to %s; check the storage", s.Store, name)
		return 0, nil, errors.Join(err, s.Store.Delete(ctx, name))
	}
	return size, sum, nil
}
