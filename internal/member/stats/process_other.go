//go:build !unix

package stats

import "time"

// CPUTime returns -1, because the CPU time is unknown.
func CPUTime() time.Duration { return -1 }

// DiskFree returns -1, because the free space is unknown.
func DiskFree(string) int64 { return -1 }

// DiskSpace returns -1 for both results, which means unknown.
func DiskSpace(string) (size, free int64) { return -1, -1 }

// LacksInodes returns false, because the number of inodes is unknown.
func LacksInodes(string) bool { return false }
