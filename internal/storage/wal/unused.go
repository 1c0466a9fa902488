package wal

import "bytes"

// restoreUnused resets a preallocated, unused log segment to its header followed by zeros, in case
// another program has changed the file. It rewrites only blocks that differ or are unreadable, so a
// crash cannot damage the others.
//
// Call it only just before the first write to the segment. If a second process is using the same
// file, an earlier call could needlessly erase that process's entries.
func (s *segment) restoreUnused() error {
	size, err := s.file.Size()
	if err != nil {
		return err
	}
	changed := size != s.size
	if changed {
		// Allocate first, because Truncate would extend the file without reserving disk space.
		if err := s.file.Allocate(0, s.size); err != nil {
			return err
		}
		if err := s.file.Truncate(s.size); err != nil {
			return err
		}
	}

	got := make([]byte, min(readBufferSize, s.size))
	want := make([]byte, len(got))
	s.header.encode(want[:sectorSize])
	for offset := int64(0); offset < s.size; offset += int64(len(got)) {
		n := min(int64(len(got)), s.size-offset)
		// Rewrite an unreadable block too. This loses nothing, because the segment has no entries
		// yet.
		_, readErr := s.file.ReadAt(got[:n], offset)
		if readErr != nil || !bytes.Equal(got[:n], want[:n]) {
			changed = true
			if _, err := s.file.WriteAt(want[:n], offset); err != nil {
				return err
			}
		}
		clear(want[:sectorSize]) // only the first block has the header
	}
	if !changed {
		return nil
	}
	return s.file.Sync()
}
