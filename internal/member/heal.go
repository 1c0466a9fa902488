package member

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/kv"
)

// ErrLostEntries is the error with which a member stops if its Raft log lacks entries that it has
// acknowledged.
var ErrLostEntries = replica.ErrLostEntries

var errCopy = kv.Errorf(kv.FailedPrecondition, "the data directory is a copy of that of a running member, as on a cloned machine: "+
	"start this member with another name and an empty data directory")

// A member that cannot start reports the cause to another member. announceWait is the time
// limit for this report, in election timeouts.
const announceWait = 5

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
	request := lifecycle.NewFailureRequest(memberfile.File{}, cause)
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
	request := lifecycle.NewFailureRequest(id, cause)
	request.Committed = lifecycle.LastReadableCommit(n.cfg.Hooks.Files, n.cfg.Dir)
	request.Recovery = lifecycle.LastRecovery(branches.Recoveries)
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

// sendFailure sends the request of a member that cannot start, and so has no member list.
func (n *Node) sendFailure(ctx context.Context, request lifecycle.FailureRequest, peers *peerHandler) (lifecycle.FailureResponse, error) {
	addrs := func() []string {
		// Start with the peer that last contacted this member, because the local member list may be
		// damaged.
		callerAddrs := *cmp.Or(peers.callerAddrs.Load(), new([]string))
		return slices.Concat(callerAddrs, n.configuredAddrs())
	}
	response, err := lifecycle.SendFailure(ctx, request, n.peerClient(), addrs, n.cfg.ElectionTimeout)
	peers.sentFailure = !errors.Is(err, lifecycle.ErrNoAnswer)
	return response, err
}
