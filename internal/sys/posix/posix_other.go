//go:build !windows

package posix

import "os"

func equivalent(err error) error { return err }

func openFile(name string, flag int) (*os.File, error) { return os.OpenFile(name, flag, 0o600) }

func rename(oldpath, newpath string) error { return os.Rename(oldpath, newpath) }
