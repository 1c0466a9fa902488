//go:build !unix || aix || solaris

package keyfiles

import "os"

// Without flock, two processes with one directory are not detected.
func lockAlone(*os.File) bool { return true }
func lockShared(*os.File)     {}
func lockExclusive(*os.File)  {}
