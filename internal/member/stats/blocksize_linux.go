package stats

import "golang.org/x/sys/unix"

// blockSize returns the unit of the block counts in s. On Linux, Bsize is only the preferred size
// of a write: 1 MiB on virtiofs.
func blockSize(s *unix.Statfs_t) int64 { return int64(s.Frsize) }
