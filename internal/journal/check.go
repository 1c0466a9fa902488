package journal

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// Report is the result of [Check].
type Report struct {
	Files int
	// Damage contains an error for each damaged file.
	Damage []error
}

// Check verifies the checksums of all journal segment files in dir. It changes nothing.
func Check(fsys vfs.FS, dir string) (r Report, _ error) {
	names, err := fsys.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r, err
	}
	j := &Journal{fs: fsys, dir: dir}
	for _, name := range names {
		series, id, _, ok := parseSegmentName(name)
		if !ok {
			continue
		}
		r.Files++
		err := j.checkFile(name, id, series)
		switch {
		case isDamage(err):
			r.Damage = append(r.Damage, err)
		case err != nil:
			return r, err
		}
	}
	return r, nil
}

func (j *Journal) checkFile(name string, id uint64, series machine.Series) error {
	s, err := j.loadSegment(name, id, series)
	if err != nil {
		return err
	}
	if !s.sealed() {
		invalid := s.size
		for i := range s.headers {
			invalid -= s.headers[i].end() - s.headers[i].offset
		}
		if invalid > 0 {
			return &damageError{name: name, cause: fmt.Errorf("%d bytes belong to no complete block", invalid)}
		}
	}
	if s.empty() {
		return nil
	}
	return j.verify(s)
}
