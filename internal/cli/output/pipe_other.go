//go:build !unix

package output

import "io"

// IsBrokenPipe cannot detect the end of the reader on this system.
func IsBrokenPipe(io.Writer) bool { return false }
