//go:build !unix

package posix

import "io/fs"

// IsOwn returns true, because the files of this system have no user ID.
func IsOwn(fs.FileInfo) bool { return true }
