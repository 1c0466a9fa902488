package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// A process on a copy of a member's data directory would vote a second time with the same ID. A
// starting member therefore searches for its original. The search finds nothing while the original
// restarts, and the copy would then run like a member that has moved. A copy that has found its
// original once therefore records this in its directory.
//
// The original may have received a new ID since the copy was made. The copy then looks like a
// removed member, and would join the original's cluster. A member therefore also searches for its
// name before it joins again without an operator.

// originalRuns detects that this data directory was copied from a member that is still running. It
// reports whether another process with the same member ID responds at the address in the stored
// member list.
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

// isOriginal reports whether the process at addr is the member from which this data directory was
// copied. The two must agree on the member ID, the cluster ID and the last disaster recovery.
func (n *Node) isOriginal(ctx context.Context, addr string) bool {
	if n.cfg.OperatorManaged {
		// Never treat the only member of a cluster as an accidental copy, because a disaster
		// recovery also leaves a single member. With OperatorManaged, peers do not report
		// recoveries, so the two cases look the same.
		if len(n.machine.Members()) <= 1 {
			return false
		}
		var r reports.StatusResponse
		if err := n.callPeer(ctx, addr, reports.StatusRequest{Status: true}, &r); err != nil || r.Status == nil {
			return false
		}
		return r.Status.Report.Member == n.id && r.Status.Report.Cluster == n.machine.Cluster()
	}
	card := n.cardAt(ctx, addr)
	if card == nil {
		return false
	}
	sameMember := card.Member == n.id && card.Cluster == n.machine.Cluster()
	sameHistory := lastRecovery(card.Recoveries) == lastRecovery(n.histories.Recoveries())
	return sameMember && sameHistory
}

// snapshotNewAddrs takes a snapshot if this member's peer addresses have changed.
func (n *Node) snapshotNewAddrs(ctx context.Context) {
	listed := n.listedAddrs(n.id)
	hasMoved := len(n.snapshotAddrs) > 0 && !slices.Equal(listed, n.snapshotAddrs)
	// Save the member's new addresses in a snapshot. If someone copies this data directory and
	// starts the copy, it contacts these addresses to detect that the original is still running.
	if hasMoved {
		if _, err := n.replica.Snapshot(ctx); err != nil {
			n.log.Info("cannot take a snapshot with the new addresses of this member", "error", err)
			return
		}
	}
	n.snapshotAddrs = listed
}

// cardAt asks the member at addr to describe itself. It returns nil if no member responds.
func (n *Node) cardAt(ctx context.Context, addr string) *contacts.Card {
	var r contactMessage
	if err := n.callPeer(ctx, addr, contactMessage{Card: new(contacts.Card)}, &r); err != nil {
		return nil
	}
	return r.Card
}

// successorRuns reports whether a successor of this member is running: a process that has rejoined
// the cluster with the same name and a new ID. If so, this data directory is only a copy. The
// argument "next" is the identity with which this process would rejoin.
func (s *startup) successorRuns(ctx context.Context, next memberfile.File) bool {
	n := s.node
	name := cmp.Or(n.cfg.Name, next.Name)
	if name == "" {
		l, err := n.peerListener()
		if err != nil {
			return false // the join reports this error
		}
		name = defaultName(l.Addr())
	}
	addrs := n.storedAddrs(kv.MemberID(s.facts.File.ID))
	if len(addrs) == 0 { // the previous address is lost, so ask all known members
		addrs = next.RejoinAt
	}
	if n.transport == nil {
		n.transport = n.newTransport(memberfile.File{ID: membership.RandomID()}, nil, nil) // for calls only
		defer func() { n.transport = nil }()
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var found atomic.Bool
	var group sync.WaitGroup
	for _, addr := range addrs {
		if slices.Contains(n.memberEntry().PeerAddrs, addr) {
			continue
		}
		group.Go(func() {
			card := n.cardAt(ctx, addr)
			if card != nil && card.Name == name && uint64(card.Cluster) == s.facts.File.ClusterID {
				found.Store(true)
			}
		})
	}
	group.Wait()
	return found.Load()
}

// storedAddrs returns the peer addresses of a member from the newest readable snapshot that lists
// it, or nil.
func (n *Node) storedAddrs(id kv.MemberID) []string {
	snapshots, err := snapshot.Open(n.cfg.Hooks.Files, filepath.Join(n.cfg.Dir, "snap"), snapshot.Options{})
	if err != nil {
		return nil
	}
	decoder := machine.New(machine.Options{ProgramLevel: n.cfg.level()})
	defer decoder.Close()
	for _, meta := range snapshots.List() {
		r, err := snapshots.Open(meta.Index)
		if err != nil {
			continue
		}
		members, _ := decoder.SnapshotMembers(r) // after an error, an older snapshot is tried
		_ = r.Close()                            // nothing was written
		for _, m := range members {
			if m.ID == id {
				return m.PeerAddrs
			}
		}
	}
	return nil
}

// copyMark returns the path of a file that marks this data directory as a copy of another one.
func (n *Node) copyMark(id memberfile.File) string {
	branches, _ := memberfile.LoadBranches(n.cfg.Hooks.Files, n.cfg.Dir) // the start reports a damaged file
	// Name the marker file after the member ID and the last disaster recovery. Replacing or
	// recovering the data then changes the name, so an old marker is ignored.
	return filepath.Join(n.cfg.Dir, fmt.Sprintf("copy-of-%x-%x", id.ID, lastRecovery(branches.Recoveries)))
}

// recordCopy marks the data directory as a copy, so that all later starts fail. It returns errCopy.
func (n *Node) recordCopy(id memberfile.File) error {
	mark := n.copyMark(id)
	return errors.Join(copyError(mark), vfs.ReplaceFile(n.cfg.Hooks.Files, mark, nil))
}

// checkNoCopy returns errCopy if an earlier run has marked this data directory as a copy of a
// running member's directory.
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
