package member

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/sys/posix"
	"github.com/concord-kv/concord/kv"
)

// lockDir creates and locks the data directory. If a crash has interrupted a replacement of the
// data, such as a restore, lockDir completes it. The member thus never starts with a mixture of old
// and new files.
func (n *Node) lockDir() error {
	if err := datadir.CheckInterrupted(n.cfg.Hooks.Files, n.cfg.Dir); err != nil {
		return err
	}
	if err := datadir.CheckForeign(n.cfg.Hooks.Files, n.cfg.Dir); err != nil {
		return err
	}
	if err := n.cfg.Hooks.Files.MkdirAll(n.cfg.Dir); err != nil {
		return dirError("create the data directory", err)
	}
	lock, err := n.cfg.Hooks.Files.Lock(filepath.Join(n.cfg.Dir, "LOCK"))
	if errors.Is(err, vfs.ErrLocked) {
		return kv.Errorf(kv.FailedPrecondition, "the data directory is in use: %w; stop that member; for a new one, use another directory", err)
	}
	if err != nil {
		return dirError("lock the data directory", err)
	}
	n.onClose("lock", lock.Close)
	if _, err := datadir.FinishReplace(n.cfg.Hooks.Files, n.cfg.Dir); err != nil {
		return fmt.Errorf("finish an interrupted restore or recovery of the data directory: %w", err)
	}
	if err := datadir.FinishRecovery(n.cfg.Hooks.Files, n.cfg.Dir); err != nil {
		return fmt.Errorf("finish an interrupted recovery of the member: %w", err)
	}
	return nil
}

// dirError wraps an error of the file system, and adds advice for the operator. It never suggests
// another directory, in which the member would start without its data.
func dirError(action string, err error) error {
	next := ""
	switch {
	case posix.IsError(err, syscall.EROFS):
		next = "; make the mount writable"
	case posix.IsError(err, syscall.EPERM):
		next = "; check the owner, the attribute immutable ('lsattr') and security policies"
	case errors.Is(err, fs.ErrPermission):
		next = "; give this process write permission"
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, fs.ErrExist):
		next = "; a file has this name: correct the path"
	case posix.LacksDescriptors(err):
		next = "; no file descriptor is free: increase the limit of open files (ulimit -n)"
	case vfs.IsNoSpace(err):
		next = "; the disk is full: free disk space outside the data directory"
	}
	return fmt.Errorf("%s: %w%s", action, err, next)
}

// corruptionError turns an error about a damaged file into a [kv.DataLoss] error with advice for
// the operator. It returns other errors unchanged.
func (n *Node) corruptionError(err error) error {
	if !replica.IsDamage(err) {
		return err
	}
	return n.dataLossError(fmt.Errorf("%w; no file was changed", err))
}

// dataLossError gives err the code [kv.DataLoss], and adds advice for the operator.
func (n *Node) dataLossError(err error) error {
	// If this member has peers, wrap err in a DamageError. That type tells the caller that a fresh
	// copy of the data from the peers may repair this member.
	if n.cfg.OperatorManaged && len(n.cfg.Peers) > 1 {
		return kv.Errorf(kv.DataLoss, "%w; remove this member from its cluster, add it again, and start it with an empty data directory",
			&lifecycle.DamageError{Err: err})
	}
	if n.cfg.hasPeers() {
		return kv.Errorf(kv.DataLoss, "%w; start this member with --rejoin (option Rejoin): "+
			"it renames its data directory and copies the data from the other members", &lifecycle.DamageError{Err: err})
	}
	return withCause(ErrNoPeers, kv.Errorf(kv.DataLoss, "%w; restore a backup; "+
		"if the cluster has other members, start this member with --peers and --rejoin, so that it copies the data from them", err))
}
