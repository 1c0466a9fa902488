package member

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/kv"
)

// loadIdentity loads the member's identity from the data directory, or creates one, and increments the start
// counter.
func (n *Node) loadIdentity() (memberfile.File, error) {
	f, err := memberfile.Load(n.cfg.Hooks.Files, n.cfg.Dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := n.checkNoData(); err != nil {
			return f, &damageError{err}
		}
		f = memberfile.File{ID: membership.RandomID()}
	case err != nil:
		return f, memberFileError(err)
	case n.cfg.Rejoin && (f.DataMismatch || hasDiscardableHistory(&n.cfg)):
		return f, kv.Errorf(kv.DataLoss, "the data in %s differs from the data of the other members", n.cfg.Dir)
	case f.LogLost && n.cfg.Rejoin:
		return f, kv.Errorf(kv.DataLoss, "the log in %s has lost entries, so the member cannot continue with this data", n.cfg.Dir)
	case f.Left && len(f.RejoinAt) > 0:
		return f, ErrRemovedWhileAbsent
	case f.Left:
		return f, n.removedError()
	}
	if err := cmp.Or(n.checkClusterName(&f), n.checkMemberName(&f)); err != nil {
		return f, err
	}
	if n.cfg.Name == "" && f.Name == "" {
		l, err := n.peerListener()
		if err != nil {
			return f, err
		}
		f.Name = defaultName(l.Addr())
	}
	f.Name = cmp.Or(n.cfg.Name, f.Name)
	n.cfg.Name = f.Name
	lost := f.LogLost && n.cfg.Heal && n.cfg.hasPeers()
	f.LogLost = false // if entries are missing, the replica finds that again
	f.StartCount++
	if err := memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, f); err != nil || !lost {
		return f, err
	}
	return f, n.dataLossError(ErrLostEntries)
}

// checkClusterName returns an error if the data directory belongs to another cluster. If the directory
// contains no cluster name, checkClusterName saves the configured name.
func (n *Node) checkClusterName(f *memberfile.File) error {
	switch name := n.cfg.Cluster.Name; {
	case f.ClusterName == name:
	case f.ClusterName == "" || f.ClusterID == 0:
		f.ClusterName = name
	case name == "" && n.cfg.Peers == nil:
		return kv.Errorf(kv.FailedPrecondition, "%s belongs to a member of cluster %q: set the name and the secret of that cluster",
			n.cfg.Dir, f.ClusterName)
	case name != "":
		return kv.Errorf(kv.FailedPrecondition, "%s belongs to a member of cluster %q, not %q: use another data directory",
			n.cfg.Dir, f.ClusterName, name)
	}
	return nil
}

// checkMemberName returns an error if the data directory belongs to another member in the list of
// peers. If two members ran with each other's directories, their Raft votes would not reach the
// right member.
func (n *Node) checkMemberName(f *memberfile.File) error {
	if f.Name == n.cfg.Name || n.cfg.Peers[f.Name] == "" || f.StartCount == 0 || f.ClusterID == 0 || n.cfg.OperatorManaged {
		return nil
	}
	return kv.Errorf(kv.FailedPrecondition, "%s is the data directory of member %q, not of %q: start each member with its own directory; "+
		"for a new member, use an empty one", n.cfg.Dir, f.Name, n.cfg.Name)
}

// checkNoData returns an error if the data directory contains data but no member.json. Otherwise the member
// would start as a new one and lose this data.
func (n *Node) checkNoData() error {
	names, err := n.cfg.Hooks.Files.ReadDir(n.cfg.Dir)
	if err != nil {
		return fmt.Errorf("read the data directory: %w", err)
	}
	for _, name := range names {
		if name == "wal" || name == "snap" {
			return kv.Errorf(kv.DataLoss, "%s contains a directory %s, but no %s: restore that file or a backup, or use an empty data directory",
				n.cfg.Dir, name, memberfile.Name)
		}
	}
	return nil
}

func memberFileError(err error) error {
	var format *memberfile.FormatError
	var corrupt *memberfile.CorruptError
	switch {
	case errors.As(err, &format):
		return kv.Errorf(kv.FailedPrecondition, "%w", err)
	case errors.As(err, &corrupt):
		return kv.Errorf(kv.DataLoss, "%w", &damageError{err})
	}
	return err
}

func (n *Node) updateMemberFile(change func(*memberfile.File)) error {
	n.memberFile.mu.Lock()
	defer n.memberFile.mu.Unlock()
	change(&n.memberFile.file)
	return memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, n.memberFile.file)
}

func (n *Node) savedMemberFile() memberfile.File {
	n.memberFile.mu.Lock()
	defer n.memberFile.mu.Unlock()
	return n.memberFile.file
}
