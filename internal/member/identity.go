package member

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// saveStart increments the number of starts in the member's identity, saves the identity in
// member.json, and returns it.
func (n *Node) saveStart(facts start.Facts) (memberfile.File, error) {
	f := facts.File
	if facts.Identity != start.Valid {
		f = memberfile.File{ID: membership.RandomID()}
	}
	if f.ClusterName == "" || f.ClusterID == 0 {
		f.ClusterName = n.cfg.Cluster.Name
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
	f.StartCount++
	return f, memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, f)
}

// saveJoined writes member.json after the member has joined a cluster.
func (n *Node) saveJoined(id memberfile.File) error {
	// Create the Raft log first, so that a missing log always means data loss. A voter that
	// overlooked a lost log could vote twice in a term, or elect a leader that lacks an
	// acknowledged write.
	log, err := n.openLog()
	if err == nil {
		err = log.Close()
	}
	if err != nil {
		return n.corruptionError(fmt.Errorf("create log: %w", err))
	}
	return memberfile.Save(n.cfg.Hooks.Files, n.cfg.Dir, id)
}

// checkOwner returns an error if the data directory belongs to another cluster or member.
func (n *Node) checkOwner(f memberfile.File) error {
	return cmp.Or(n.checkClusterName(f), n.checkMemberName(f))
}

// checkClusterName returns an error if the data directory belongs to another cluster.
func (n *Node) checkClusterName(f memberfile.File) error {
	name := n.cfg.Cluster.Name
	hasNamedCluster := f.ClusterName != "" && f.ClusterID != 0
	if !hasNamedCluster || f.ClusterName == name {
		return nil
	}
	switch {
	case name == "" && n.cfg.Peers == nil:
		return kv.Errorf(kv.FailedPrecondition, "%s belongs to a member of cluster %q: set the name and the secret of that cluster",
			n.cfg.Dir, f.ClusterName)
	case name != "":
		return kv.Errorf(kv.FailedPrecondition,
			"%s belongs to a member of cluster %q, not %q: correct the cluster name; for another cluster, use another data directory",
			n.cfg.Dir, f.ClusterName, name)
	}
	return nil // a list of peers replaces the cluster name
}

// checkMemberName returns an error if the data directory belongs to another member in the list of
// peers. If two members ran with each other's directories, their Raft votes would not reach the
// right member.
func (n *Node) checkMemberName(f memberfile.File) error {
	namesOtherPeer := f.Name != n.cfg.Name && n.cfg.Peers[f.Name] != ""
	hasRunInCluster := f.StartCount != 0 && f.ClusterID != 0
	if !namesOtherPeer || !hasRunInCluster || n.cfg.OperatorManaged {
		return nil
	}
	return kv.Errorf(kv.FailedPrecondition, "%s is the data directory of member %q, not of %q: start each member with its own directory; "+
		"for a new member, use an empty one", n.cfg.Dir, f.Name, n.cfg.Name)
}

// memberFileError adds a [kv] error code to an error of package memberfile. An unknown file format
// does not count as damage, so the member never discards its data because of it.
func memberFileError(err error) error {
	var format *memberfile.FormatError
	var corrupt *memberfile.CorruptError
	switch {
	case errors.As(err, &format):
		return kv.Errorf(kv.FailedPrecondition, "%w", err)
	case errors.As(err, &corrupt):
		return kv.Errorf(kv.DataLoss, "%w", &lifecycle.DamageError{Err: err})
	}
	return err
}

// updateMemberFile changes member.json durably.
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

func (n *Node) openLog() (*wal.Log, error) {
	return wal.Open(n.cfg.Hooks.Files, filepath.Join(n.cfg.Dir, "wal"), wal.Options{SegmentSize: n.cfg.Hooks.SegmentSize})
}
