package etcd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/concord-kv/concord/internal/backup"
	"github.com/concord-kv/concord/internal/daemon"
	"github.com/concord-kv/concord/internal/input/usererr"
)

// checkNoEtcdData returns an error if etcd has a database in dir. started is true if dir also
// contains a member of Concord.
func checkNoEtcdData(dir string, started bool) error {
	_, err := os.Stat(filepath.Join(dir, backup.EtcdDir, "snap", "db"))
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
		return nil
	case err != nil:
		return fmt.Errorf("check for data of etcd: %w", err)
	case started:
		err := daemon.WithPublicCause(fmt.Errorf("%s contains data of both Concord and etcd", dir),
			"its data directory contains data of both Concord and etcd")
		return usererr.WithHint(err, fmt.Sprintf("etcd or its restore has written %s, and has not changed the data of Concord. "+
			"Move it to another place, and start this member again. "+
			"To restore a snapshot of etcd instead, use 'concord import etcd --file'.", filepath.Join(dir, backup.EtcdDir)))
	}
	err = daemon.WithPublicCause(fmt.Errorf("%s contains data of etcd", dir), "its data directory contains data of etcd")
	return usererr.WithHint(err, "Start this member with another --data-dir, and copy a file of 'etcdctl snapshot save' "+
		"with 'concord import etcd --auth --file'. If the source had authentication, enable it first.")
}
