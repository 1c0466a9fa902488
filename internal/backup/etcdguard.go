package backup

import (
	"os"
	"path/filepath"
)

// EtcdDir is the directory in which etcd keeps all its data.
const EtcdDir = "member"

const guardText = "This is a data directory of Concord. This file prevents etcd from starting here without data.\n"

// KeepEtcdOut puts a plain file in the place of etcd's directory, so that etcd refuses to start.
func KeepEtcdOut(dir string) error {
	path := filepath.Join(dir, EtcdDir)
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
		return nil
	}
	return os.WriteFile(path, []byte(guardText), 0o644) // root can restore for the user of the service
}
