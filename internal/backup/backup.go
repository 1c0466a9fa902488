// Package backup verifies backups, creates a data directory for a
// new cluster from a backup, and checks and repairs data directories of stopped members.
//
// A backup is a snapshot file in the same format as in the data directory. Checksums cover all its
// content, including its length and its end.
package backup

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"

	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/atomicfile"
)

// Meta describes a backup.
type Meta = snapshot.Meta

// Verify reads a backup to its end. It returns a [*snapshot.CorruptError] if any bit has changed,
// or if data is missing or added.
func Verify(r io.Reader) (snapshot.Meta, error) {
	m, err := snapshot.Verify(r)
	if err != nil {
		return snapshot.Meta{}, fmt.Errorf("verify backup: %w", err)
	}
	return m, nil
}

// VerifyFile verifies the backup at path.
func VerifyFile(path string) (snapshot.Meta, error) {
	f, err := vfs.OS().OpenFile(path, os.O_RDONLY)
	if err != nil {
		return snapshot.Meta{}, fmt.Errorf("open backup: %w", err)
	}
	r, err := fileReader(f)
	var m snapshot.Meta
	if err == nil {
		m, err = Verify(r)
	}
	return m, errors.Join(setCorruptFile(err, path), f.Close())
}

// Damage returns a copy of the [snapshot.CorruptError] in err, or nil if err contains none. If that
// error names no file, the copy gets the given file name.
func Damage(err error, file string) error {
	var c *snapshot.CorruptError
	if !errors.As(err, &c) {
		return nil
	}
	d := *c
	if d.File == "" {
		d.File = file
	}
	return &d
}

// Reason returns the position and the kind of the corruption that err reports, without a file name.
// It returns other errors unchanged.
func Reason(err error) error {
	if c, ok := errors.AsType[*snapshot.CorruptError](err); ok {
		return fmt.Errorf("at byte %d of the content, %s", c.Offset, c.Reason)
	}
	return err
}

func setCorruptFile(err error, path string) error {
	var c *snapshot.CorruptError
	if errors.As(err, &c) && c.File == "" {
		c.File = path
	}
	return err
}

func fileReader(f vfs.File) (io.Reader, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	return io.NewSectionReader(f, 0, size), nil
}

// Save creates a backup file with mode 0600 at path, which must not exist. The first callback
// writes the content. The second must read and check the whole file; pass [Verify] for an
// uncompressed backup. The file appears at path only when it is complete, verified and durable.
func Save(path string, write func(io.Writer) error, verify func(io.Reader) (Meta, error)) (m Meta, err error) {
	// Use Lstat to check whether the path exists. Open would block on a named pipe. Stat would not
	// find a dangling symlink, which must not be replaced either.
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		if err == nil {
			err = fmt.Errorf("backup file %s: %w; choose another name", path, fs.ErrExist)
		}
		return m, fmt.Errorf("save backup: %w", err)
	}
	options := atomicfile.Options{Suffix: ".tmp", Access: atomicfile.Access{Mode: new(fs.FileMode(0o600))}}
	err = atomicfile.Write(path, options, func(f *os.File) (err error) {
		if err := write(f); err != nil {
			return err
		}
		m, err = verify(io.NewSectionReader(f, 0, math.MaxInt64))
		return err
	})
	if err != nil {
		return snapshot.Meta{}, fmt.Errorf("save backup: %w", err)
	}
	return m, nil
}
