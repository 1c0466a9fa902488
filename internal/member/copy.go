package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// A clone is a process on a copy of a member's data directory. It would vote a second time with the
// same ID. Three checks find it:
//
//   - A starting member asks its stored addresses for its original; see foundAt. If it finds one,
//     it marks its directory, so that it also stays down while the original restarts.
//   - If the original was down at that time, both run. The peers then accept only the first one,
//     and report the other; see cloneOfPeer.
//   - A sole voter has no such peer. The two processes therefore also recognize each other when
//     they exchange their cards, which is a conflict; see package contacts.

// foundAt reports whether the process at one of the addresses matches. It fails if ctx has cut the
// search short. The addresses that this process advertises are no exception: a clone can have the
// settings of its original, and a starting member does not answer its own request.
func (n *Node) foundAt(ctx context.Context, addrs []string, matches func(ctx context.Context, addr string) bool) (bool, error) {
	var found atomic.Bool
	var group sync.WaitGroup
	for _, addr := range addrs {
		group.Go(func() {
			if matches(ctx, addr) {
				found.Store(true)
			}
		})
	}
	group.Wait()
	if found.Load() {
		return true, nil
	}
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		<-ctx.Done() // a socket notices the deadline before the context does
	}
	if err := ctx.Err(); err != nil {
		return false, fmt.Errorf("check that no other process runs as this member: %w", err)
	}
	return false, nil
}

// askAtStart is callPeer with a time limit. The limit begins after the lookup of the host name: a
// call that a slow lookup has cut short does not show that the original is down.
func (n *Node) askAtStart(ctx context.Context, addr string, request, response any) error {
	if err := n.awaitLookup(ctx, addr); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, n.callLimit(0))
	defer cancel()
	err := n.callPeer(ctx, addr, request, response)
	if failure, ok := errors.AsType[net.Error](err); ok && failure.Timeout() {
		// An attempt to connect ends before TCP resends a lost packet; see dialHost.
		return n.callPeer(ctx, addr, request, response)
	}
	return err
}

// originalRuns reports whether another process with this member's ID responds at its address in the
// stored member list.
func (n *Node) originalRuns(ctx context.Context) (bool, error) {
	if n.transport == nil {
		return false, nil
	}
	return n.foundAt(ctx, n.listedAddrs(n.id), n.isOriginal)
}

// cloneOfPeer describes another member whose ID two processes use, or returns "".
func (n *Node) cloneOfPeer() string {
	if n.transport == nil {
		return ""
	}
	for _, p := range n.transport.Peers() {
		if p.Rival == nil {
			continue
		}
		for _, m := range n.machine.Members() {
			if uint64(m.ID) == p.ID {
				return fmt.Sprintf("two processes have the ID of member %q, so one runs on a copy of its data directory: "+
					"the one on %s is connected, and the one on %s is rejected", m.Name, p.Rival.Accepted, p.Rival.Rejected)
			}
		}
	}
	return ""
}

// expectClone makes the member keep contacting a process that has announced this member's ID.
// Discovery reports it only once, and it has no card until it has read its data.
func (c *conflicts) expectClone(addrs []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.announced = addrs
	c.announcedAt = time.Now()
}

// expectListedClone is expectClone for a process that a bootstrap query has found. Such a clone
// stops writes only in a cluster that was restored or recovered.
func (n *Node) expectListedClone(addrs []string, restored bool) {
	if n.contacts == nil {
		return
	}
	isKnown := len(n.conflicts.copyAddrs(uint64(n.machine.Cluster()), copyExpiry*n.cfg.ElectionTimeout)) > 0
	if !isKnown {
		n.conflicts.cloneOnlyWarns.Store(!restored && len(n.histories.Recoveries()) == 0)
	}
	n.conflicts.expectClone(addrs)
	n.contacts.Wake()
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
		r := n.reportAt(ctx, addr)
		return r != nil && r.Member == n.id && r.Cluster == n.machine.Cluster()
	}
	card := n.cardAt(ctx, addr)
	if card == nil {
		return false
	}
	sameMember := card.Member == n.id && card.Cluster == n.machine.Cluster()
	sameHistory := lifecycle.LastSeparation(card.Recoveries) == lifecycle.LastSeparation(n.histories.Recoveries())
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
	if err := n.askAtStart(ctx, addr, contactMessage{Card: new(contacts.Card)}, &r); err != nil {
		return nil
	}
	return r.Card
}

// reportAt asks the member at addr for its status. It returns nil if no member responds.
func (n *Node) reportAt(ctx context.Context, addr string) *kv.MemberReport {
	var r reports.StatusResponse
	if err := n.askAtStart(ctx, addr, reports.StatusRequest{Status: true}, &r); err != nil || r.Status == nil {
		return nil
	}
	return &r.Status.Report
}

// successorRuns reports whether a successor of this member is running: a process that has rejoined
// the cluster with the same name and a new ID. If so, this data directory is only a copy. The
// argument "next" is the identity with which this process would rejoin.
func (s *startup) successorRuns(ctx context.Context, next memberfile.File) (bool, error) {
	n := s.node
	name := cmp.Or(n.cfg.Name, next.Name)
	if name == "" {
		l, err := n.peerListener()
		if err != nil {
			return false, nil // the join reports this error
		}
		name = defaultName(l.Addr())
	}
	addrs := n.storedAddrs(kv.MemberID(s.facts.File.ID))
	if len(addrs) == 0 { // the previous address is lost, so ask all known members
		addrs = next.RejoinAt
	}
	if n.transport == nil {
		// This attempt to start ends in any case. A port that accepts nothing would make a call to
		// the own address wait for its timeout.
		if n.cfg.PeerListener != nil {
			_ = n.cfg.PeerListener.Close() // it has accepted no connection
		}
		n.transport = n.newTransport(memberfile.File{ID: membership.RandomID()}, nil, nil) // for calls only
		defer func() { n.transport = nil }()
	}
	return n.foundAt(ctx, addrs, func(ctx context.Context, addr string) bool {
		card := n.cardAt(ctx, addr)
		return card != nil && card.Name == name && uint64(card.Cluster) == s.facts.File.ClusterID
	})
}

// storedAddrs returns the peer addresses of a member from the newest readable snapshot that lists
// it, or nil.
func (n *Node) storedAddrs(id kv.MemberID) []string {
	for _, m := range n.storedMembers(id) {
		if m.ID == id {
			return m.PeerAddrs
		}
	}
	return nil
}

// storedMembers returns the members of the newest readable snapshot that lists id, or nil.
func (n *Node) storedMembers(id kv.MemberID) []kv.Member {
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
		if slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == id }) {
			return members
		}
	}
	return nil
}

// copyMark returns the path of a file that marks this data directory as a copy of another one.
func (n *Node) copyMark(id memberfile.File) string {
	branches, _ := memberfile.LoadBranches(n.cfg.Hooks.Files, n.cfg.Dir) // the start reports a damaged file
	// Name the marker file after the member ID and the last disaster recovery. Replacing or
	// recovering the data then changes the name, so an old marker is ignored.
	return filepath.Join(n.cfg.Dir, fmt.Sprintf("copy-of-%x-%x", id.ID, lifecycle.LastSeparation(branches.Recoveries)))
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
