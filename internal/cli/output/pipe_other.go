//go:build !unix

package output

import "io"

// IsBrokenPipe always returns false, because it cannot detect a closed pipe on this system.
func IsBrokenPipe(io.Writer) bool { return false }
