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

// A member that fails sends the cause to another member, so that the status of the cluster shows
// the cause. If the data of the failed member is damaged, it also asks whether the cluster has all
// of that data. If so, the member can heal: it discards the damaged data, and joins again with a
// new ID.

// ErrLostEntries is the error with which a member stops if its Raft log lacks entries that it has
// acknowledged.
var ErrLostEntries = replica.ErrLostEntries

var errCopy = kv.Errorf(kv.FailedPrecondition, "the data directory is a copy of that of a running member, as on a cloned machine: "+
	"start this member with another name and an empty data directory")

var errOtherData = kv.Errorf(kv.FailedPrecondition, "the other members belong to a new, restored or recovered cluster")

var errNoAnswer = errors.New("no other member with a leader responds, so this data may be needed")

const (
	// healPause is the minimum time between two automatic replacements of this member's damaged
	// data by a copy from the cluster. If the data is damaged again sooner, the disk is probably
	// broken.
	healPause = 24 * time.Hour
	// healWait limits how long a member with damaged data searches for its cluster, in election
	// timeouts.
	healWait = 12
	// A member that cannot start reports the cause to another member. announceWait is the time
	// limit for this report, in election timeouts.
	announceWait = 5
)

// damageError is the error of a start that has failed because of damaged data. A new copy of the
// data from the other members would repair the member.
type damageError struct{ error }

func (e *damageError) Unwrap() error { return e.error }

type (
	failureRequest struct {
		Cause   string       `json:"failure"`
		Cluster kv.ClusterID `json:"cluster,string"`
		Member  kv.MemberID  `json:"member,string"`
		// Committed is set only if the sender wants the cluster to replace its damaged data. It is
		// the position of the last committed entry that is still readable in the sender's log.
		Committed *wal.Position `json:"committed,omitempty"`
		// Recovery is the ID of the last disaster recovery of the member's cluster, or 0 if there
		// was none.
		Recovery uint64 `json:"recovery,string"`
		// Addrs identifies the sender by its peer addresses. It is set only if the sender cannot
		// start. Both IDs in the request are then 0.
		Addrs []string `json:"addrs,omitempty"`
	}
	failureResponse struct {
		// Copy means that another process is running with the same member ID as the requester.
		Copy bool `json:"copy,omitempty"`
		// Addrs are the peer addresses of the other members.
		Addrs []string `json:"addrs,omitempty"`
	}
)

// lastRecovery returns the ID of the last disaster recovery, or 0 if there is none. The ID
// distinguishes a recovered cluster from the original cluster.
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

// announceFailure tells one other member why this member is stopping. isCopy is true if the
// response says that another process runs with this member's ID.
func (n *Node) announceFailure(ctx context.Context, cause error) (isCopy bool) {
	if n.transport == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.Unit(n.cfg.ElectionTimeout))
	defer cancel()
	request := newFailureRequest(n.savedMemberFile(), cause)
	for _, p := range n.transport.Peers() {
		if !p.Connected {
			continue
		}
		var response failureResponse
		if err := n.callPeer(ctx, p.Addr, request, &response); err == nil {
			return response.Copy
		}
	}
	return false
}

// announceFailedStart tells another member why this member cannot start, so that the cluster status
// shows the cause. The member identifies itself by its addresses, because its ID may be unreadable.
func (n *Node) announceFailedStart(ctx context.Context, cause error, peers *peerHandler) {
	if !n.cfg.hasPeers() {
		return
	}
	if n.transport == nil {
		// A random member ID is safe, because this process takes no part in Raft.
		if err := n.startTransport(memberfile.File{ID: membership.RandomID()}, peers); err != nil {
			return
		}
	}
	ctx, cancel := context.WithTimeout(ctx, announceWait*n.cfg.ElectionTimeout)
	defer cancel()
	request := newFailureRequest(memberfile.File{}, cause)
	request.Addrs = n.memberEntry().PeerAddrs
	_, _ = n.sendFailure(ctx, request, peers) // the start fails with its own error
}

// askOthers asks the other members whether they can replace this member's damaged data with an
// intact copy. It stores the answer in s.facts.Answer.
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
	request.Committed = n.lastReadableCommit()
	request.Recovery = lastRecovery(branches.Recoveries)
	n.log.Error("the data is damaged; asking the other members whether they can replace it", "error", request.Cause)
	response, err := n.sendFailure(ctx, request, s.peers)
	switch {
	case err != nil:
		s.facts.Answer = start.MayBeNeeded
		s.answerErr = err
	case response.Copy:
		s.facts.Answer = start.OriginalRuns
	default:
		s.facts.Answer = start.Replaceable
		s.answerAddrs = response.Addrs
	}
	return nil
}

func healedRecently(at int64) bool { return time.Since(time.Unix(at, 0)) < healPause }

// lastReadableCommit returns the index and term of the last entry that a member with damaged data
// knows to be committed. It consults the newest snapshot, and the log up to the damage.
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

// sendFailure tells one peer that this member has failed. It returns errNoAnswer if no peer accepts
// or refuses the request in time.
func (n *Node) sendFailure(ctx context.Context, request failureRequest, peers *peerHandler) (response failureResponse, err error) {
	ctx, cancel := context.WithTimeout(ctx, healWait*n.cfg.ElectionTimeout+2*time.Second)
	defer cancel()
	for {
		// Start with the peer that last contacted this member, because the local member list may be
		// damaged.
		callerAddrs := *cmp.Or(peers.callerAddrs.Load(), new([]string))
		for _, addr := range slices.Concat(callerAddrs, n.configuredAddrs()) {
			err = n.callPeer(ctx, addr, request, &response)
			code := kv.CodeOf(err)
			refused := code == kv.FailedPrecondition || code == kv.Unsupported
			if err == nil || refused {
				peers.sentFailure = true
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

// serveFailure records why another member has failed. That member can also ask for permission to
// discard its damaged data and get a new copy. serveFailure permits this only if the cluster loses
// no data.
func (n *Node) serveFailure(ctx context.Context, r failureRequest) (response failureResponse, err error) {
	if r.Cluster == 0 { // the sender cannot read its identity, so only its address identifies it
		for _, m := range n.machine.Members() {
			if membership.SharesAddr(m, kv.Member{PeerAddrs: r.Addrs}) {
				n.RecordFailure(m.ID, r.Cause)
			}
		}
		return response, nil
	}
	wantsToHeal := r.Committed != nil
	if r.Cluster != n.machine.Cluster() {
		return response, errOtherData
	}
	if wantsToHeal && r.Recovery != lastRecovery(n.histories.Recoveries()) {
		return response, errOtherData
	}
	mayJoinAgain := n.machine.RemovalOf(r.Member) == machine.RemovedWhileAbsent
	for _, m := range n.machine.Members() {
		if m.ID != r.Member {
			response.Addrs = append(response.Addrs, n.peerAddrs(m)...)
			continue
		}
		mayJoinAgain = true
		if n.ReportOf(ctx, m) != nil { // a failed member sends no report
			return failureResponse{Copy: true}, nil
		}
		n.RecordFailure(m.ID, r.Cause)
	}
	if !wantsToHeal {
		return response, nil
	}
	return response, n.checkReplaceable(ctx, *r.Committed, mayJoinAgain)
}

// checkReplaceable returns nil if a damaged member may discard its data and get a new copy from the
// cluster. Pass the last committed log entry that the member can still read.
func (n *Node) checkReplaceable(ctx context.Context, committed wal.Position, mayJoinAgain bool) error {
	// The damaged member may discard its data only if the others have a quorum without it. A
	// linearizable read proves this, because damaged members do not run Raft. If most voters are
	// damaged, the read fails, and they all keep their data.
	if err := cmp.Or(n.conflictError(), n.barrier(ctx, kv.Strong), n.machine.RequireLevel(machine.Level4, "healing")); err != nil {
		return err
	}
	term, err := n.wal.Term(committed.Index)
	// Refuse a member that is unknown, has left, or was removed by an operator.
	if !mayJoinAgain {
		return kv.Errorf(kv.FailedPrecondition, "it is no member of the cluster any more")
	}
	isAhead := committed.Index > n.replica.Status().Commit
	termsAreKnown := err == nil && committed.Term != 0
	hasOtherEntry := termsAreKnown && term != committed.Term
	if isAhead || hasOtherEntry {
		return kv.Errorf(kv.FailedPrecondition, "it has committed entries that the cluster lacks; save its data first")
	}
	return nil
}
