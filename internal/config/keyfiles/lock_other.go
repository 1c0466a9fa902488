//go:build !unix || aix || solaris

package keyfiles

import "os"

// This system has no flock, so lockAlone always succeeds. Two processes that use the same directory
// do not detect each other.
func lockAlone(*os.File) bool { return true }
func lockShared(*os.File)     {}
func lockExclusive(*os.File)  {}
