package membership

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/observe"
)

// Members returns the member list. It is a linearizable read.
func (ms *Membership) Members(ctx context.Context) ([]kv.Member, error) {
	// Apply all committed entries before the permission check, because one of them may enable
	// authentication.
	if err := ms.host.Path.Barrier(ctx, kv.Strong); err != nil {
		return nil, err
	}
	if err := ms.host.Access.Authorize(ctx, kv.AnyUser); err != nil {
		return nil, err
	}
	return ms.host.Machine.Members(), nil
}

// AddMember adds a member. It chooses an ID if m has none.
func (ms *Membership) AddMember(ctx context.Context, m kv.Member) (kv.Member, error) {
	if err := kv.CheckZone(m.Zone); err != nil {
		return m, err
	}
	m.Learner = m.Learner || m.NeverVote || m.Demoted
	if m.ID == 0 {
		m.ID = kv.MemberID(RandomID())
	}
	return m, ms.ChangeMembers(ctx, machine.MemberChange{Op: machine.AddMember, Member: m})
}

// PromoteMember implements [kv.Cluster]. If the member replaces a voter with the same name that has
// lost its data, PromoteMember also removes that voter.
func (ms *Membership) PromoteMember(ctx context.Context, id kv.MemberID) error {
	var changes []machine.MemberChange
	members := ms.host.Machine.Members()
	i := slices.IndexFunc(members, func(m kv.Member) bool { return m.ID == id && m.Learner && m.Name != "" })
	if i >= 0 {
		learner := members[i]
		for _, old := range members {
			isOldIdentity := !old.Learner && old.Name == learner.Name && SharesAddr(old, learner)
			if isOldIdentity {
				changes = append(changes, machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: old.ID}})
			}
		}
	}
	promoted := kv.Member{ID: id, Demoted: slices.ContainsFunc(members, func(m kv.Member) bool { return m.ID == id && m.Demoted })}
	return ms.ChangeMembers(ctx, append(changes, machine.MemberChange{Op: machine.PromoteMember, Member: promoted})...)
}

// RemoveMember removes a member. It first waits until the other members have copied the history
// records that only this member has.
func (ms *Membership) RemoveMember(ctx context.Context, id kv.MemberID) error {
	change := machine.MemberChange{Op: machine.RemoveMember, Member: kv.Member{ID: id}}
	if ms.host.Access.CheckRight(ctx, kv.ManageCluster) == nil { // a denial is reported below
		if err := ms.host.AwaitHandover(ctx, id); err != nil {
			return err
		}
	}
	if id != ms.host.ID {
		return ms.ChangeMembers(ctx, change)
	}
	// The member removes itself, and may never receive the log entry of its own removal. A follower
	// therefore cannot wait for that entry. It sends the change to the leader and waits for the
	// leader's response.
	if err := ms.host.Access.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	return ms.changeOnLeader(ctx, []machine.MemberChange{change}, func() bool { return ms.host.Replica.Status().Role == replica.Leader })
}

// UpdateMember changes the name and the addresses of a member.
func (ms *Membership) UpdateMember(ctx context.Context, m kv.Member) error {
	// An update does not use these fields.
	m.Zone = ""
	m.NeverVote = false
	m.Demoted = false
	_, err := ms.host.Path.Write(ctx, func(dst []byte) []byte { return machine.EncodeUpdateMember(dst, m) })
	return err
}

// MoveLeader transfers the leadership to the given voter. With the ID 0, the leader selects one.
func (ms *Membership) MoveLeader(ctx context.Context, to kv.MemberID) error {
	if err := ms.host.Access.Authorize(ctx, kv.ManageCluster); err != nil {
		return err
	}
	if err := ms.host.Replica.TransferLeader(ctx, uint64(to)); err != nil {
		return writepath.MapError(err)
	}
	ms.host.Access.Audit(ctx, "leader move", kv.MemberID(ms.host.Replica.Status().Leader).String(), "")
	return nil
}

// ChangeMembers makes all given membership changes atomically. The caller needs the permission to
// manage the cluster.
func (ms *Membership) ChangeMembers(ctx context.Context, changes ...machine.MemberChange) error {
	c := ms.host.Events.Begin(ctx, new(events.Call), observe.OpMember)
	err := ms.host.Access.CheckRight(ctx, kv.ManageCluster)
	if err == nil {
		err = ms.changeOnLeader(ctx, changes, func() bool { return true })
	}
	if c != nil {
		ms.host.Events.End(ctx, c, err)
	}
	return err
}

// changeOnLeader executes a membership change on the leader. If tryHere returns true, it tries the
// change on this member before forwarding it. If the error is ErrNoLeader, nothing was changed.
func (ms *Membership) changeOnLeader(ctx context.Context, changes []machine.MemberChange, tryHere func() bool) error {
	for {
		if tryHere() {
			if err := ms.changeAndComplete(ctx, changes); !errors.Is(err, kv.ErrNotLeader) {
				return err
			}
		}
		if addr := ms.leaderAddr(); addr != "" {
			request := ChangeRequest{Changes: changes, Caller: ms.host.Access.Caller(ctx), Author: kv.AuthorOf(ctx)}
			err := ms.host.Peers.Call(ctx, addr, request, new(struct{}))
			if _, responded := errors.AsType[*kv.Error](err); err != nil && !responded {
				return kv.Errorf(kv.Unavailable, "%v: %w", err, kv.ErrUnavailable)
			}
			refusedByFormerLeader := err != nil && kv.CodeOf(err) == kv.FailedPrecondition && ms.leaderAddr() != addr
			if !refusedByFormerLeader {
				return err
			}
		}
		// There is no leader, or the leader has changed. Try again after a pause.
		select {
		case <-ctx.Done():
			return kv.ErrNoLeader
		case <-ms.host.Done:
			return kv.ErrClosed
		case <-time.After(ms.host.Heartbeat):
		}
	}
}

func (ms *Membership) leaderAddr() string {
	leader := kv.MemberID(ms.host.Replica.Status().Leader)
	if leader == 0 || ms.host.Transport == nil {
		return ""
	}
	for _, m := range ms.host.Machine.Members() {
		if m.ID == leader {
			return ms.host.PeerAddr(m)
		}
	}
	return ""
}

// errIncomplete means that a membership change is committed, but a majority of the new voters has
// not yet recorded that fact on disk. These voters could restart with the old configuration, so the
// old members may still be needed.
var errIncomplete = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrUnavailable,
	Message: "the outcome is unknown: a majority of the new voters has not yet stored the change; " +
		"keep the previous members running, because the others may still need their votes",
}

// changeAndComplete changes the membership. After a removal or demotion, it waits until the
// affected member can safely be destroyed; see [Membership.AwaitChanges].
func (ms *Membership) changeAndComplete(ctx context.Context, changes []machine.MemberChange) error {
	err := ms.changeAsLeader(ctx, 0, changes, false)
	// Check whether a change releases a member, as a removal or demotion does. Only then wait for
	// the voters to store the change: after an addition or promotion, the new voter may not be
	// running yet.
	releasesMember := slices.ContainsFunc(changes, func(c machine.MemberChange) bool {
		return c.Op != machine.AddMember && c.Op != machine.PromoteMember
	})
	isApplied := err == nil || errors.Is(err, kv.ErrMemberNotFound) // callers that repeat a removal take this for success
	if !releasesMember || !isApplied {
		return err
	}
	return cmp.Or(ms.AwaitChanges(ctx), err)
}

// AwaitChanges waits until all membership changes that this member has applied are complete. A
// change is complete when a majority of the new voters has recorded on disk that it is committed.
// Until then, a voter could restart with the old configuration and need the vote of a removed
// member.
func (ms *Membership) AwaitChanges(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(ms.host.ElectionTimeout))
	defer cancel()
	if ms.host.Machine.Removed(ms.host.ID) { // a removed member receives no more heartbeats, so it must ask the others
		return ms.host.AwaitRemoval(ctx)
	}
	applied, _ := ms.host.Machine.Hash()
	if ms.host.Replica.WaitComplete(ctx, applied) != nil {
		return errIncomplete
	}
	return nil
}

// changeAsLeader changes the membership. It returns ErrNotLeader unless this member is the leader
// of the given term. The term 0 means any term.
func (ms *Membership) changeAsLeader(ctx context.Context, term kv.Term, changes []machine.MemberChange, urgent bool) error {
	encoded := ms.host.Machine.AppendMembersAuthor(machine.EncodeMembers(nil, changes...), ms.host.Access.Caller(ctx), kv.AuthorOf(ctx))
	conf := replica.ConfChange{Term: uint64(term), Context: encoded}
	for _, c := range changes {
		kind := replica.AddVoter
		switch {
		case c.Op == machine.RemoveMember, c.Op == machine.RemoveAbsentMember:
			kind = replica.RemoveMember
		case c.Op == machine.AddMember && c.Member.Learner, c.Op == machine.DemoteMember:
			kind = replica.AddLearner
		case c.Op != machine.AddMember && c.Op != machine.PromoteMember:
			return kv.Errorf(kv.InvalidArgument, "invalid kind %d for a change of the Raft configuration", c.Op)
		}
		conf.Members = append(conf.Members, replica.MemberChange{Kind: kind, ID: uint64(c.Member.ID)})
	}
	if err := ms.checkPromotions(ctx, changes, urgent); err != nil {
		return err
	}
	return writepath.MapError(ms.proposeConfChange(ctx, conf))
}

// proposeConfChange proposes a Raft configuration change. It retries while another change or an
// election is in progress, which usually takes milliseconds.
func (ms *Membership) proposeConfChange(ctx context.Context, conf replica.ConfChange) error {
	timeout := time.After(peercall.Timeout(ms.host.ElectionTimeout))
	for {
		err := ms.host.Path.ProposeConfChange(ctx, conf, writepath.DuringConflict|writepath.DuringQuarantine|writepath.WithoutResources)
		temporary := errors.Is(err, replica.ErrChangePending) || errors.Is(err, replica.ErrNoLeader)
		// Do not retry if conf.Term is set. Such a change comes from the autopilot, which does its
		// own retries.
		if !temporary || conf.Term != 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-timeout:
			return err
		case <-time.After(ms.host.Heartbeat):
		}
	}
}

// SharesAddr reports whether two members have a peer address in common.
func SharesAddr(a, b kv.Member) bool {
	return slices.ContainsFunc(a.PeerAddrs, func(addr string) bool { return slices.Contains(b.PeerAddrs, addr) })
}

// RandomID returns an ID for a new member or cluster. It is never 0.
func RandomID() uint64 {
	var b [8]byte
	for {
		_, _ = rand.Read(b[:]) // never returns an error
		if id := binary.LittleEndian.Uint64(b[:]); id != 0 {
			return id
		}
	}
}
