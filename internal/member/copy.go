package member

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
)

// A process on a copy of a member's data directory would vote a second time with the same ID. A starting member therefore
// searches for its original. The search finds nothing while the original restarts, and the copy would then run like a
// member that has moved. A copy that has found its original once therefore records this in its directory.

// originalRuns reports whether a process with the ID of this member responds at its previous address.
func (n *Node) originalRuns(ctx context.Context) bool {
	if n.transport == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	own, _ := n.addresses.Own()
	return slices.ContainsFunc(n.listedAddrs(n.id), func(addr string) bool {
		return !slices.Contains(own, addr) && n.isOriginal(ctx, addr)
	})
}

// isOriginal reports whether the process at addr has the same member ID, cluster ID and last disaster recovery as this member.
func (n *Node) isOriginal(ctx context.Context, addr string) bool {
	if n.cfg.OperatorManaged {
		// Members with the option OperatorManaged exchange no [contacts.Card], so it is unknown whether the other process is a copy or
		// the result of a disaster recovery. However, a recovery leaves a cluster with only one member. Return false if there are no
		// other members, so that a recovered member is not mistaken for a copy of the original one.
		if len(n.machine.Members()) <= 1 {
			return false
		}
		var r reports.StatusResponse
		if err := n.callPeer(ctx, addr, reports.StatusRequest{Status: true}, &r); err != nil || r.Status == nil {
			return false
		}
		return r.Status.Report.Member == n.id && r.Status.Report.Cluster == n.machine.Cluster()
	}
	var r contactMessage
	if err := n.callPeer(ctx, addr, contactMessage{Card: new(contacts.Card)}, &r); err != nil || r.Card == nil {
		return false
	}
	sameMember := r.Card.Member == n.id && r.Card.Cluster == n.machine.Cluster()
	sameHistory := lastRecovery(r.Card.Recoveries) == lastRecovery(n.histories.Recoveries())
	return sameMember && sameHistory
}

// copyMark returns the path of the marker file which records that this data directory is a copy. The file name contains the
// member ID and the ID of the last disaster recovery. The marker therefore no longer applies after the data is replaced or
// recovered.
func (n *Node) copyMark(id memberfile.File) string {
	branches, _ := memberfile.LoadBranches(n.cfg.Hooks.Files, n.cfg.Dir) // the start reports a damaged file
	return filepath.Join(n.cfg.Dir, fmt.Sprintf("copy-of-%x-%x", id.ID, lastRecovery(branches.Recoveries)))
}

// recordCopy marks the data directory as a copy, so that all later starts fail. It returns errCopy.
func (n *Node) recordCopy(id memberfile.File) error {
	mark := n.copyMark(id)
	return errors.Join(copyError(mark), vfs.ReplaceFile(n.cfg.Hooks.Files, mark, nil))
}

// checkNoCopy returns errCopy if an earlier start has found that this data directory is a copy of that of a running member.
func (n *Node) checkNoCopy(id memberfile.File) error {
	mark := n.copyMark(id)
	f, err := n.cfg.Hooks.Files.OpenFile(mark, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return dirError("read the data directory", err)
	}
	return errors.Join(copyError(mark), f.Close())
}

func copyError(mark string) error {
	return fmt.Errorf("%w; if the other process ran on the outdated copy and is stopped for good, delete %s", errCopy, mark)
}
