package member

import (
	"context"
	"errors"
	"fmt"

	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/start"
	"github.com/concord-kv/concord/kv"
)

// The function start.Decide selects one action for a data directory. Its package lists the kinds of
// directories, and the action for each. This file executes the actions:
//
//   - Run: the start continues. A member with a cluster loads its data. A new member forms or joins
//     a cluster.
//   - Wait, for a member that has discarded its data: the start continues, but the member only
//     joins; see bootstrapCluster.
//   - Wait, for a damaged member: it asks the other members whether they can replace its data, and
//     decides again; see heal.go.
//   - Discard: Open moves the data aside, and starts again with a new member ID; see discard.go.
//   - Refuse: the start fails with the cause and the next step. The data remains.
//
// Some directories are refused without this decision:
//
//   - The directory is locked by another member, cannot be read, or has a newer format; see
//     inspect.
//   - The directory has no data, because a command such as a restore was interrupted; see
//     datadir.CheckInterrupted and datadir.FinishReplace.
//   - The directory is new, and another program uses a name in it that the member needs; see
//     lockDir.
//   - The directory is a copy of that of a running member; see copy.go.
//   - The state shows that the cluster has retired the secret of the member; see checkSecret.
//   - The member is the only voter, and finds another cluster with its name, unless ServeConflict
//     is set; see searchConflict.
//
// A member that was quarantined before the start runs, but serves no requests until its data
// matches; see package writepath.

// startup collects the facts for [start.Decide] during one attempt to open a member, and executes
// the decision.
type startup struct {
	node  *Node
	peers *peerHandler
	facts start.Facts

	// These errors explain the problems that are recorded in [start.Facts]. For example, damageErr
	// explains Facts.Damage, and ownerErr explains Facts.OtherOwner.
	identityErr, ownerErr, damageErr, answerErr error
	// answerAddrs contains the peer addresses of the other members. They come from the cluster's
	// answer when this member asks for permission to discard its damaged data.
	answerAddrs []string
}

// inspect locks and reads the data directory.
func (n *Node) inspect(peers *peerHandler) (*startup, error) {
	if err := n.lockDir(); err != nil {
		return nil, err
	}
	facts, identityErr, err := start.Inspect(n.cfg.Hooks.Files, n.cfg.Dir)
	if err != nil {
		return nil, memberFileError(err)
	}
	s := &startup{node: n, peers: peers, facts: facts, identityErr: identityErr, ownerErr: n.checkOwner(facts.File)}
	s.facts.OtherOwner = s.ownerErr != nil
	s.facts.HealedRecently = lifecycle.HealedRecently(facts.File.HealedAt)
	return s, nil
}

func (s *startup) decide() start.Decision {
	c := &s.node.cfg
	return start.Decide(s.facts, start.Options{
		Rejoin: c.Rejoin, Heal: c.Heal, KeepData: c.KeepData,
		HasPeers: c.hasPeers(), Discovers: c.Cluster.Name != "", OperatorManaged: c.OperatorManaged,
	})
}

// decideAndAct returns nil if the member may open its data, or join its cluster. It returns a
// *discardError if the data must be discarded, and another error if the start is refused.
func (s *startup) decideAndAct(ctx context.Context) error {
	d := s.decide()
	needsAnswer := d.Action == start.Wait && d.State != start.Joining
	if needsAnswer {
		if err := s.askOthers(ctx, s.cause(d.State)); err != nil {
			return err
		}
		d = s.decide()
	}
	switch d.Action {
	case start.Refuse:
		cause := s.cause(d.State)
		isDamaged := d.State == start.LostIdentity || kv.CodeOf(cause) == kv.DataLoss
		if isDamaged && s.facts.Answer == start.NotAsked { // otherwise askOthers has reported the cause
			s.node.announceFailedStart(ctx, cause, s.peers)
		}
		return s.refusal(d.State)
	case start.Discard:
		discard := s.discard(d)
		if s.node.cfg.Rejoin {
			return discard
		}
		isClone, err := s.successorRuns(ctx, discard.next)
		if err != nil {
			return err
		}
		if isClone {
			return s.node.recordCopy(s.facts.File)
		}
		return discard
	}
	return nil
}

// decideAfterDamage handles a Raft log or snapshots that are unusable because of err. The member
// either discards its data or refuses to start. Both end the current attempt to start, so the
// result is always an error.
func (s *startup) decideAfterDamage(ctx context.Context, id memberfile.File, err error) error {
	// Refresh s.facts, which was collected earlier in the startup. In the meantime, the member has
	// written member.json, and may have formed or joined a cluster.
	s.facts.Identity = start.Valid
	s.facts.File = id
	s.facts.HasLog = true

	s.damageErr = err
	// Despite its name, start.MixedFiles covers any unusable data that cannot be replaced with a
	// copy from the peers.
	s.facts.Damage = start.MixedFiles
	if _, damaged := errors.AsType[*lifecycle.DamageError](err); damaged {
		s.facts.Damage = start.DamagedFiles
	}
	if decided := s.decideAndAct(ctx); decided != nil {
		return decided
	}
	return err
}

// cause returns the error that explains why the member cannot run with a data directory in the
// given state. The error contains advice for the operator.
func (s *startup) cause(state start.State) error {
	n := s.node
	switch state {
	case start.Joining:
		return kv.Errorf(kv.FailedPrecondition, "this member has discarded its data to join its cluster again: "+
			"set the cluster name or the list of peers; for a new cluster, use an empty data directory")
	case start.Removed:
		return lifecycle.RemovedError(n.cfg.Cluster.Name != "")
	case start.RemovedWhileAbsent:
		// Wrap ErrRemoved, not ErrRemovedWhileAbsent. The latter makes the caller start the member
		// again, which cannot succeed here.
		return kv.Errorf(kv.FailedPrecondition, "%w while it was absent; with the cluster name or the list of peers, it joins again", ErrRemoved)
	case start.OtherOwner:
		return s.ownerErr
	case start.Differs:
		return kv.Errorf(kv.DataLoss, "the data in %s differs from the data of the other members", n.cfg.Dir)
	case start.LostIdentity:
		if s.facts.Identity == start.Unreadable {
			return memberFileError(s.identityErr)
		}
		return &lifecycle.DamageError{Err: kv.Errorf(kv.DataLoss, "%s contains files of a member, but no %s: restore that file or a backup, "+
			"or use an empty data directory", n.cfg.Dir, memberfile.Name)}
	case start.LostLog:
		return n.dataLossError(errors.New("the data directory belongs to a cluster, but its wal directory with the log is missing or empty"))
	case start.LostEntries:
		// Do not wrap ErrLostEntries with %w here, because that would tell the application to
		// restart the member. [startup.refusal] decides later whether a restart can help.
		return n.dataLossError(fmt.Errorf("an earlier start has found that the %v, so this member must not vote again", ErrLostEntries))
	}
	return s.damageErr
}

// refusal returns the error that explains why the member refuses to start. A member can often
// replace damaged data with a copy from the cluster. If that repair was considered and rejected,
// the error includes the reason.
func (s *startup) refusal(state start.State) error {
	cause := s.cause(state)
	switch s.facts.Answer {
	case start.OriginalRuns:
		return s.node.recordCopy(s.facts.File)
	case start.Replaceable: // the member has already healed within a day
		return fmt.Errorf("%w; it does not do this by itself twice in a day: check the disk", cause)
	case start.MayBeNeeded:
		refusal := kv.Errorf(kv.DataLoss, "%w; it does not do this by itself: %v", cause, s.answerErr)
		anotherAttemptCanSucceed := state == start.LostEntries && errors.Is(s.answerErr, lifecycle.ErrNoAnswer)
		if anotherAttemptCanSucceed {
			return withCause(ErrLostEntries, refusal)
		}
		return refusal
	}
	return cause
}
