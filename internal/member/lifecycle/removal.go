package lifecycle

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/sys/backoff"
	"github.com/concord-kv/concord/kv"
)

// ErrRemoved is the error of a member that has left the cluster or was removed from it.
var ErrRemoved = kv.Errorf(kv.FailedPrecondition, "this member was permanently removed from the cluster")

// ErrRemovedWhileAbsent means that the autopilot, not an operator, removed this member while it was
// unreachable. It wraps [ErrRemoved]. The next call of Open joins the cluster with a new member ID.
var ErrRemovedWhileAbsent = &kv.Error{
	Code: kv.FailedPrecondition, Err: ErrRemoved,
	Message: "the cluster removed this member while it was absent; when it is opened again, it joins with a new member ID",
}

// errIncompleteRemoval means that the removal of this member is not confirmed yet. The member must
// keep running, because the others may still need its vote.
var errIncompleteRemoval = &kv.Error{
	Code: kv.Unavailable, Err: kv.ErrUnavailable,
	Message: "the outcome is unknown: no remaining member has confirmed that a majority has stored the removal; " +
		"keep this member running until it ends by itself, because the others may still need its vote",
}

// RemovedError returns [ErrRemoved] with advice. discovers is true if the member finds its cluster
// by name.
func RemovedError(discovers bool) error {
	next := "start it with --rejoin: it renames its data directory and joins with a new member ID"
	if discovers {
		next = "if it is started again, it renames its data directory and joins with a new member ID"
	}
	return kv.Errorf(kv.FailedPrecondition, "%w; %s", ErrRemoved, next)
}

type (
	// RemovalRequest asks whether the removal of a member is complete, and why it was removed.
	RemovalRequest struct {
		Member kv.MemberID `json:"removal,string"`
	}
	// RemovalResponse has the cause [machine.NotRemoved] until the removal is complete.
	RemovalResponse struct {
		Cause     machine.Removal `json:"cause"`
		DeadAfter time.Duration   `json:"dead_after"`
	}
)

// RemovalHost gives [Removal] access to the components of its member.
type RemovalHost struct {
	ID                         kv.MemberID
	OperatorManaged            bool
	Discovers                  bool // the member finds its cluster by name
	Heartbeat, ElectionTimeout time.Duration
	Done                       <-chan struct{} // closed when the member has ended

	Machine   *machine.Machine
	Replica   *replica.Replica
	Transport *transport.Transport // nil without peers
	Peers     peercall.Client

	// UpdateFile changes and saves member.json.
	UpdateFile func(change func(*memberfile.File)) error
}

// Removal follows the removal of this member, and confirms that of others. It is safe for
// concurrent use.
type Removal struct {
	host         RemovalHost
	leaving      atomic.Bool                     // see Requested
	confirmation atomic.Pointer[RemovalResponse] // nil until the removal is complete
}

// NewRemoval returns the Removal of a member. A member with peers must run [Removal.Watch].
func NewRemoval(h RemovalHost) *Removal { return &Removal{host: h} }

// Watch waits until this member has been removed from the cluster, and then returns the
// error that stops the member. It returns nil if ctx ends first.
func (rm *Removal) Watch(ctx context.Context) error {
	away := absence{host: &rm.host}
	for {
		changed := rm.host.Replica.Changed()
		away.observe(time.Now(), away.inContact())
		if rm.isRemoved() {
			return rm.end(ctx, away.length(time.Now()))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-time.After(rm.host.ElectionTimeout):
		}
	}
}

// end waits until the removal of this member from the cluster is complete, and records the removal
// on disk. It returns the error with which the member must stop, or nil if ctx ends first.
func (rm *Removal) end(ctx context.Context, absentFor time.Duration) error {
	if rm.Await(ctx) != nil {
		return nil
	}
	if rm.host.OperatorManaged {
		return kv.Errorf(kv.FailedPrecondition, "%w; the old data directory of this member cannot be used any more: "+
			"to add the member again, start it with an empty data directory", ErrRemoved)
	}
	r := rm.confirmation.Load()
	// Guess whether this member was absent so long that the autopilot considered it dead. Use only
	// half of DeadAfter, because this member notices a lost contact later than the leader does.
	wasDead := absentFor >= max(r.DeadAfter/2, 3*rm.host.ElectionTimeout)
	// Guess the cause of the removal if the cluster has not stored it, as is the case below feature
	// level 3.
	probablyByAutopilot := r.Cause == machine.RemovedForUnknownCause && wasDead
	byAutopilot := r.Cause == machine.RemovedWhileAbsent || probablyByAutopilot
	var addrs []string // where the next start joins again
	if byAutopilot && !rm.leaving.Load() {
		addrs = rm.otherAddrs()
	}
	err := rm.host.UpdateFile(func(f *memberfile.File) {
		f.Left = true
		f.RejoinAt = addrs
	})
	if err != nil {
		return err
	}
	if len(addrs) > 0 {
		return ErrRemovedWhileAbsent
	}
	return RemovedError(rm.host.Discovers)
}

// isRemoved reports whether the removal of this member is committed. The member may never receive
// that log entry. It then detects the removal when other members reject its connections.
func (rm *Removal) isRemoved() bool {
	return rm.host.Machine.Removed(rm.host.ID) || rm.confirmation.Load() != nil || len(rm.rejections()) > 0
}

// Await waits until another member confirms that this member's removal is complete. Until
// then, this member must not stop permanently. Other voters could still restart with the old
// configuration, and need its vote for a majority.
func (rm *Removal) Await(ctx context.Context) error {
	var pause time.Duration
	for !rm.confirm(ctx) {
		pause = backoff.Next(pause, rm.host.Heartbeat, rm.host.ElectionTimeout)
		select {
		case <-time.After(pause):
			continue
		case <-ctx.Done():
		case <-rm.host.Done:
		}
		if rm.confirmation.Load() == nil { // another caller may have received the confirmation
			return errIncompleteRemoval
		}
	}
	return nil
}

// confirm reports whether another member has confirmed the removal of this one. It asks all
// other members unless it already has a confirmation, and stores the confirmation.
func (rm *Removal) confirm(ctx context.Context) bool {
	if rm.confirmation.Load() != nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, peercall.Timeout(rm.host.ElectionTimeout))
	defer cancel()
	var group sync.WaitGroup
	for _, addr := range rm.otherAddrs() {
		group.Go(func() {
			if r := rm.ask(ctx, addr); r.Cause != machine.NotRemoved {
				rm.confirmation.CompareAndSwap(nil, &r)
				cancel()
			}
		})
	}
	group.Wait()
	return rm.confirmation.Load() != nil
}

// ask asks the member at addr whether this member was removed from the cluster. The result
// has the cause [machine.NotRemoved] unless that member confirms the removal.
func (rm *Removal) ask(ctx context.Context, addr string) (r RemovalResponse) {
	if err := rm.host.Peers.Call(ctx, addr, RemovalRequest{Member: rm.host.ID}, &r); err != nil {
		return RemovalResponse{}
	}
	return r
}

// Serve tells the requester whether a member was removed from the cluster, and why.
func (rm *Removal) Serve(ctx context.Context, r RemovalRequest) (RemovalResponse, error) {
	cause := rm.host.Machine.RemovalOf(r.Member)
	commit := rm.host.Replica.Status().Commit // includes the removal; the applied index of the replica may not include it yet
	ctx, cancel := context.WithTimeout(ctx, peercall.Unit(rm.host.ElectionTimeout))
	defer cancel()
	// Answer "not removed" until a majority of the remaining voters has saved on disk that the
	// removal is committed.
	if cause == machine.NotRemoved || rm.host.Replica.WaitComplete(ctx, commit) != nil {
		return RemovalResponse{}, nil
	}
	return RemovalResponse{Cause: cause, DeadAfter: rm.host.Machine.Settings().DeadAfter}, nil
}

// rejections returns the errors with which other members have reported the removal of this member.
func (rm *Removal) rejections() (all []*transport.RejectedError) {
	if rm.host.Transport == nil {
		return nil
	}
	for _, p := range rm.host.Transport.Peers() {
		if rejected, ok := errors.AsType[*transport.RejectedError](p.Err); ok && rejected.Reason == transport.Removed {
			all = append(all, rejected)
		}
	}
	return all
}

// otherAddrs returns the peer addresses of the other members. Addresses that have rejected a
// connection from this member come first, because they are known to respond.
func (rm *Removal) otherAddrs() (addrs []string) {
	for _, rejected := range rm.rejections() {
		addrs = append(addrs, rejected.Addr)
	}
	for _, m := range rm.host.Machine.Members() {
		for _, addr := range rm.host.Peers.Addrs(m) {
			if m.ID != rm.host.ID && !slices.Contains(addrs, addr) {
				addrs = append(addrs, addr)
			}
		}
	}
	return addrs
}
