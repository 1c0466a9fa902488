package etcd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
)

// etcdSubdir is the directory in which etcd keeps all its data.
const etcdSubdir = "member"

const guardText = "This is a data directory of Concord. This file prevents etcd from starting here without data.\n"

// keepEtcdOut puts a plain file in the place of etcd's directory, so that etcd refuses to start.
func keepEtcdOut(dir string) error {
	path := filepath.Join(dir, etcdSubdir)
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() {
		return nil
	}
	return os.WriteFile(path, []byte(guardText), 0o600)
}

// checkNoEtcdData returns an error if etcd has a database in dir. started is true if dir also
// contains a member of Concord.
func checkNoEtcdData(dir string, started bool) error {
	_, err := os.Stat(filepath.Join(dir, etcdSubdir, "snap", "db"))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil
	case err != nil:
		return fmt.Errorf("check for data of etcd: %w", err)
	case started:
		err := daemon.WithPublicCause(fmt.Errorf("%s contains data of both Concord and etcd", dir),
			"its data directory contains data of both Concord and etcd")
		return usererr.WithHint(err, fmt.Sprintf("etcd has started in this directory, and has not changed the data of Concord. "+
			"Move %s, which has only what etcd has stored, to another place, and start this member again.", filepath.Join(dir, etcdSubdir)))
	}
	err = daemon.WithPublicCause(fmt.Errorf("%s contains data of etcd", dir), "its data directory contains data of etcd")
	return usererr.WithHint(err, "Start this member with another --data-dir, and copy a file of 'etcdctl snapshot save' "+
		"with 'concord import etcd --auth --file'. If the source had authentication, enable it first.")
}
