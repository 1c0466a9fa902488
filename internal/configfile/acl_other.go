//go:build !linux

package configfile

import "os"

func copyACL(string, *os.File) error { return nil }
