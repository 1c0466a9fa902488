package lifecycle

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

var errOtherData = kv.Errorf(kv.FailedPrecondition, "the other members belong to a new, restored or recovered cluster")

// HealingHost gives [Healing] access to the components of its member.
type HealingHost struct {
	ID              kv.MemberID
	ElectionTimeout time.Duration
	Files           vfs.FS
	Dir             string // the data directory, as messages show it

	Machine   *machine.Machine
	Replica   *replica.Replica
	WAL       *wal.Log
	Path      *writepath.Path
	Transport *transport.Transport // nil without peers
	Peers     peercall.Client
	Histories *contacts.Histories
	Reports   *reports.Reporter
	Log       *slog.Logger

	// SavedFile returns the content of member.json.
	SavedFile func() memberfile.File
	// Ready waits until the member has caught up with the leader.
	Ready func(context.Context) error
}

// Healing announces the failure of a running member, decides whether another member may discard its
// damaged data, and looks after the data that this member has discarded. It is safe for concurrent
// use.
type Healing struct {
	host   HealingHost
	healed atomic.Pointer[kv.Condition]
}

// NewHealing returns the Healing of a member. A member with peers must run [Healing.Report] and
// [Healing.RemoveOlderCopies].
func NewHealing(h HealingHost) *Healing { return &Healing{host: h} }

// AnnounceFailure tells one other member why this member is stopping. isCopy is true if the
// response says that another process runs with this member's ID.
func (h *Healing) AnnounceFailure(ctx context.Context, cause error) (isCopy bool) {
	if h.host.Transport == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, 2*peercall.Unit(h.host.ElectionTimeout))
	defer cancel()
	request := NewFailureRequest(h.host.SavedFile(), cause)
	for _, p := range h.host.Transport.Peers() {
		if !p.Connected {
			continue
		}
		var response FailureResponse
		if err := h.host.Peers.Call(ctx, p.Addr, request, &response); err == nil {
			return response.Copy
		}
	}
	return false
}

// ServeFailure records why another member has failed. That member can also ask for permission to
// discard its damaged data and get a new copy. ServeFailure permits this only if the cluster loses
// no data.
func (h *Healing) ServeFailure(ctx context.Context, r FailureRequest) (response FailureResponse, err error) {
	if r.Cluster == 0 { // the sender has not read its identity
		h.recordFailedStart(ctx, r)
		return response, nil
	}
	wantsToHeal := r.Committed != nil
	if r.Cluster != h.host.Machine.Cluster() {
		return response, errOtherData
	}
	if wantsToHeal && r.Recovery != LastRecovery(h.host.Histories.Recoveries()) {
		return response, errOtherData
	}
	mayJoinAgain := h.host.Machine.RemovalOf(r.Member) == machine.RemovedWhileAbsent
	for _, m := range h.host.Machine.Members() {
		if m.ID != r.Member {
			response.Addrs = append(response.Addrs, h.host.Peers.Addrs(m)...)
			continue
		}
		mayJoinAgain = true
		if h.host.Reports.ReportOf(ctx, m) != nil { // a failed member sends no report
			return FailureResponse{Copy: true}, nil
		}
		h.host.Reports.RecordFailure(m.ID, r.Cause)
	}
	if !wantsToHeal {
		return response, nil
	}
	return response, h.checkReplaceable(ctx, *r.Committed, mayJoinAgain)
}

// recordFailedStart ignores the report of a second process of a member that runs.
func (h *Healing) recordFailedStart(ctx context.Context, r FailureRequest) {
	hasOnlyName := len(r.Addrs) == 0 && r.Name != ""
	isListed := false
	for _, m := range h.host.Machine.Members() {
		hasName := hasOnlyName && m.Name == r.Name
		if !hasName && !membership.SharesAddr(m, kv.Member{PeerAddrs: r.Addrs}) {
			continue
		}
		isListed = true
		if h.host.Reports.ReportOf(ctx, m) == nil {
			h.host.Reports.RecordFailure(m.ID, r.Cause)
		}
	}
	if !isListed && r.Name != "" {
		h.host.Reports.RecordFailedJoin(r.Name, r.Cause)
	}
}

// checkReplaceable returns nil if a damaged member may discard its data and get a new copy from the
// cluster. Pass the last committed log entry that the member can still read.
func (h *Healing) checkReplaceable(ctx context.Context, committed wal.Position, mayJoinAgain bool) error {
	// The damaged member may discard its data only if the others have a quorum without it. A
	// linearizable read proves this, because damaged members do not run Raft. If most voters are
	// damaged, the read fails, and they all keep their data.
	path := h.host.Path
	if err := cmp.Or(path.CheckConflict(), path.Barrier(ctx, kv.Strong)); err != nil {
		return err
	}
	term, err := h.host.WAL.Term(committed.Index)
	// Refuse a member that is unknown, has left, or was removed by an operator.
	if !mayJoinAgain {
		return kv.Errorf(kv.FailedPrecondition, "it is no member of the cluster any more")
	}
	isAhead := committed.Index > h.host.Replica.Status().Commit
	termsAreKnown := err == nil && committed.Term != 0
	hasOtherEntry := termsAreKnown && term != committed.Term
	if isAhead || hasOtherEntry {
		return kv.Errorf(kv.FailedPrecondition, "it has committed entries that the cluster lacks; save its data first")
	}
	return nil
}
