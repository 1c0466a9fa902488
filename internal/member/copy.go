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

// A process on a copy of a member's data directory would vote a second time. While the original restarts, the copy looks
// like a member that has moved. A copy that has found its original therefore records this in its directory.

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

// isOriginal asks the process at addr. Two copies of a single member are a conflict of clusters instead.
func (n *Node) isOriginal(ctx context.Context, addr string) bool {
	hasOthers := len(n.machine.Members()) > 1
	if n.cfg.OperatorManaged { // it exchanges no cards, and a recovery leaves it without other members
		var r reports.StatusResponse
		if !hasOthers || n.callPeer(ctx, addr, reports.StatusRequest{Status: true}, &r) != nil || r.Status == nil {
			return false
		}
		return r.Status.Report.Member == n.id && r.Status.Report.Cluster == n.machine.Cluster()
	}
	var r contactMessage
	if n.callPeer(ctx, addr, contactMessage{Card: new(contacts.Card)}, &r) != nil || r.Card == nil {
		return false
	}
	sameMember := r.Card.Member == n.id && r.Card.Cluster == n.machine.Cluster()
	sameHistory := lastRecovery(r.Card.Recoveries) == lastRecovery(n.histories.Recoveries())
	hasGrown := len(r.Card.Members) > 1 // the local list is that of the snapshot, because the log is replayed later
	return sameMember && sameHistory && (hasOthers || hasGrown)
}

// copyMark returns the path of the file that marks a copy. The name contains the member ID and the history, so the mark
// ends when the data is replaced or recovered.
func (n *Node) copyMark(id memberfile.File) string {
	branches, _ := memberfile.LoadBranches(n.cfg.Hooks.Files, n.cfg.Dir) // the start reports a damaged file
	return filepath.Join(n.cfg.Dir, fmt.Sprintf("copy-of-%x-%x", id.ID, lastRecovery(branches.Recoveries)))
}

// recordCopy makes all later starts fail, and returns errCopy.
func (n *Node) recordCopy(id memberfile.File) error {
	mark := n.copyMark(id)
	return errors.Join(copyError(mark), vfs.ReplaceFile(n.cfg.Hooks.Files, mark, nil))
}

// checkNoCopy returns errCopy if an earlier start has found the original.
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
