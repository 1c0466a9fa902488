//go:build !unix

package keys

import "io"

// isBrokenPipe cannot detect the end of the reader on this system.
func isBrokenPipe(io.Writer) bool { return false }
