package member

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// A member that fails tells the others why. If its data is damaged, it also asks whether they can do without that data.

// ErrLostEntries ends a member whose log lacks entries that it has acknowledged.
var ErrLostEntries = replica.ErrLostEntries

var errCopy = kv.Errorf(kv.FailedPrecondition, "the data directory is a copy of that of a running member, as on a cloned machine: "+
	"start this member with another name and an empty data directory")

var errNoAnswer = errors.New("no other member with a leader responds, so this data may be needed")

const (
	// healPause is the time in which a second damage needs an operator, because the disk is probably broken.
	healPause = 24 * time.Hour
	// healWait limits the search for the cluster, in election timeouts.
	healWait = 12
	// announceWait limits how long a member that cannot start tries to tell the others why, in election timeouts.
	announceWait = 5
)

// damageError is a failed start that a new copy of the data would repair.
type damageError struct{ error }

func (e *damageError) Unwrap() error { return e.error }

type (
	failureRequest struct {
		Cause   string       `json:"failure"`
		Cluster kv.ClusterID `json:"cluster,string"`
		Member  kv.MemberID  `json:"member,string"`
		// Committed is the last committed entry that is readable. It is nil unless the member wants to heal.
		Committed *wal.Position `json:"committed,omitempty"`
		// Recovery identifies the history of the member.
		Recovery uint64 `json:"recovery,string"`
		// Addrs are the peer addresses of a member that cannot read its cluster and its ID. Both are then 0.
		Addrs []string `json:"addrs,omitempty"`
	}
	failureResponse struct {
		// Copy means that another process runs with the ID of the member.
		Copy bool `json:"copy,omitempty"`
		// Addrs are the peer addresses of the other members.
		Addrs []string `json:"addrs,omitempty"`
	}
)

func lastRecovery(all []memberfile.Recovery) uint64 {
	if len(all) == 0 {
		return 0
	}
	return all[len(all)-1].ID
}

func newFailureRequest(id memberfile.File, cause error) failureRequest {
	if damage, ok := errors.AsType[*damageError](cause); ok {
		cause = damage // without the advice
	}
	return failureRequest{Cause: cause.Error(), Cluster: kv.ClusterID(id.ClusterID), Member: kv.MemberID(id.ID)}
}

// announceFailure lets the status of the other members show why this running member ends.
func (n *Node) announceFailure(ctx context.Context, cause error) (isCopy bool) {
	if n.transport == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.Unit(n.cfg.ElectionTimeout))
	defer cancel()
	request := newFailureRequest(n.savedMemberFile(), cause)
	for _, p := range n.transport.Peers() {
		if response := new(failureResponse); p.Connected && n.callPeer(ctx, p.Addr, request, response) == nil {
			return response.Copy
		}
	}
	return false
}

// announceFailedStart lets the status of the other members show why a member that does not know its ID cannot start.
// It only sends calls and takes no part in Raft, so a temporary ID is safe.
func (n *Node) announceFailedStart(ctx context.Context, cause error, peers *peerHandler) {
	if !n.cfg.hasPeers() || n.startTransport(memberfile.File{ID: membership.RandomID()}, peers) != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, announceWait*n.cfg.ElectionTimeout)
	defer cancel()
	request := newFailureRequest(memberfile.File{}, cause)
	request.Addrs = n.memberEntry().PeerAddrs
	_, _ = n.sendFailure(ctx, request, peers) // the start fails with its own error
}

// askOthers finds out whether the other members can replace the damaged data.
func (s *startup) askOthers(ctx context.Context, cause error) error {
	n, id := s.node, s.facts.File
	branches, err := memberfile.LoadBranches(n.cfg.Hooks.Files, n.cfg.Dir)
	if err != nil {
		return errors.Join(cause, err)
	}
	if n.transport == nil {
		id.StartCount++
		n.cfg.Name = cmp.Or(n.cfg.Name, id.Name)
		if err := n.startTransport(id, s.peers); err != nil {
			return errors.Join(cause, err)
		}
	}
	request := newFailureRequest(id, cause)
	request.Committed, request.Recovery = n.lastReadableCommit(), lastRecovery(branches.Recoveries)
	n.log.Error("the data is damaged; asking the other members whether they can replace it", "error", request.Cause)
	response, err := n.sendFailure(ctx, request, s.peers)
	switch {
	case err != nil:
		s.facts.Answer, s.answerErr = start.MayBeNeeded, err
	case response.Copy:
		s.facts.Answer = start.OriginalRuns
	default:
		s.facts.Answer, s.addrs = start.Replaceable, response.Addrs
	}
	return nil
}

func healedRecently(at int64) bool { return time.Since(time.Unix(at, 0)) < healPause }

func (n *Node) lastReadableCommit() *wal.Position {
	log, _ := wal.Verify(n.cfg.Hooks.Files, filepath.Join(n.cfg.Dir, "wal")) // covers the part before the damage
	last := wal.Position{Index: log.State.Commit, Term: log.CommitTerm}
	snapshots, err := snapshot.Open(n.cfg.Hooks.Files, filepath.Join(n.cfg.Dir, "snap"), snapshot.Options{})
	if err != nil {
		return &last
	}
	if list := snapshots.List(); len(list) > 0 && list[0].Index > last.Index {
		last = wal.Position{Index: list[0].Index, Term: list[0].Term}
	}
	return &last
}

// sendFailure also tries the members that contact this one, because the damaged data contained their addresses.
func (n *Node) sendFailure(ctx context.Context, request failureRequest, peers *peerHandler) (response failureResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, healWait*n.cfg.ElectionTimeout+2*time.Second)
	defer cancel()
	for {
		for _, addr := range slices.Concat(*cmp.Or(peers.callerAddrs.Load(), new([]string)), n.configuredAddrs()) {
			err = n.callPeer(ctx, addr, request, &response)
			if code := kv.CodeOf(err); err == nil || code == kv.FailedPrecondition || code == kv.Unsupported {
				return response, err
			}
		}
		select {
		case <-ctx.Done():
			return response, errNoAnswer
		case <-time.After(n.cfg.ElectionTimeout / 2):
		}
	}
}

// serveFailure records the cause of a failure. For a member that wants to heal, it succeeds only if that loses nothing.
func (n *Node) serveFailure(ctx context.Context, r failureRequest) (response failureResponse, err error) {
	if r.Cluster == 0 {
		for _, m := range n.machine.Members() {
			if membership.SharesAddr(m, kv.Member{PeerAddrs: r.Addrs}) {
				n.RecordFailure(m.ID, r.Cause)
			}
		}
		return response, nil
	}
	if r.Cluster != n.machine.Cluster() || r.Committed != nil && r.Recovery != lastRecovery(n.histories.Recoveries()) {
		return response, kv.Errorf(kv.FailedPrecondition, "the other members belong to a new, restored or recovered cluster")
	}
	known := n.machine.RemovalOf(r.Member) == machine.RemovedWhileAbsent
	for _, m := range n.machine.Members() {
		if m.ID != r.Member {
			response.Addrs = append(response.Addrs, n.peerAddrs(m)...)
			continue
		}
		known = true
		if n.ReportOf(ctx, m) != nil { // a failed member sends no report
			return failureResponse{Copy: true}, nil
		}
		n.RecordFailure(m.ID, r.Cause)
	}
	if r.Committed == nil {
		return response, nil
	}
	// The sender runs no Raft, so this read proves that the other voters have a leader without it.
	if err := cmp.Or(n.conflictError(), n.barrier(ctx, kv.Strong), n.machine.RequireLevel(machine.Level4, "healing")); err != nil {
		return response, err
	}
	term, err := n.wal.Term(r.Committed.Index)
	switch {
	case !known:
		return response, kv.Errorf(kv.FailedPrecondition, "it is no member of the cluster any more")
	case r.Committed.Index > n.replica.Status().Commit || err == nil && r.Committed.Term != 0 && term != r.Committed.Term:
		return response, kv.Errorf(kv.FailedPrecondition, "it has committed entries that the cluster lacks; save its data first")
	}
	return response, nil
}
