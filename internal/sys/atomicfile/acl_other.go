//go:build !linux

package atomicfile

import "os"

func copyACL(string, *os.File) error { return nil }
