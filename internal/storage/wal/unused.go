package wal

import (
	"bytes"
	"fmt"
)

// restoreUnused repairs a prepared segment that the log has not used yet, in case another program has changed the file.
// Such a segment consists of its header and zeros. An intact file is only read, so a crash in this function cannot damage it.
func (s *segment) restoreUnused() error {
	size, err := s.file.Size()
	if err != nil {
		return err
	}
	changed := size < s.size
	if changed {
		if err := s.file.Allocate(0, s.size); err != nil {
			return err
		}
	}
	if err := s.checkUnused(); err != nil {
		return err
	}
	if size > s.size {
		changed = true
		if err := s.file.Truncate(s.size); err != nil {
			return err
		}
	}

	got := make([]byte, min(readBufferSize, s.size))
	want := make([]byte, len(got))
	s.header.encode(want[:sectorSize])
	for offset := int64(0); offset < s.size; offset += int64(len(got)) {
		n := min(int64(len(got)), s.size-offset)
		if _, err := s.file.ReadAt(got[:n], offset); err != nil {
			return err
		}
		if !bytes.Equal(got[:n], want[:n]) {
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

// checkUnused returns an error if the segment begins with a valid log write. A second process that shares the file may have
// acknowledged that write, so it must not be erased.
func (s *segment) checkUnused() error {
	sector := make([]byte, sectorSize)
	if _, err := s.file.ReadAt(sector, sectorSize); err != nil {
		return err
	}
	kind := sector[sectorSize-1]
	if kind != sectorFirst && kind != sectorOnly {
		return nil
	}
	seq := writeNumberIn(sector)
	if sectorValid(sector, sectorPlace{key: writeKey(s.header.key, seq), seq: seq, number: 1}) {
		return fmt.Errorf("another process has written log entries to %s", s.path)
	}
	return nil
}
