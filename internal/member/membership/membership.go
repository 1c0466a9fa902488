// Package membership adds, promotes, demotes and removes members, for operators and for the
// autopilot.
package membership

import (
	"context"
	"log/slog"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/leader/autopilot"
	"github.com/concord-kv/concord/internal/member/peercall"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// Host gives [Membership] access to the components of its member.
type Host struct {
	ID                         kv.MemberID
	Zone                       string
	NeverVote, OperatorManaged bool
	Heartbeat, ElectionTimeout time.Duration
	Done                       <-chan struct{} // closed when the member has ended

	Files vfs.FS
	Dir   string // the data directory

	Machine   *machine.Machine
	Path      *writepath.Path
	Replica   *replica.Replica
	Transport *transport.Transport // nil without peers
	Events    *events.Events
	Log       *slog.Logger
	Access    *access.Access
	Reports   *reports.Reporter
	Peers     peercall.Client

	ChangeSettings func(context.Context, machine.SettingsChange) error
	// PeerAddr returns the address at which this member is connected to the given member. Without a
	// connection, it returns that member's first address.
	PeerAddr func(kv.Member) string
	// AwaitHandover waits until the other members have copied the history records that only the
	// given member has.
	AwaitHandover func(context.Context, kv.MemberID) error
	// AwaitRemoval waits until another member confirms that the removal of this member is complete.
	AwaitRemoval func(context.Context) error
}

// Membership changes the member list. It is safe for concurrent use.
type Membership struct {
	host      Host
	autopilot *autopilot.Autopilot
	unfit     unfitLearners

	earlierAbsences absences // as saved before this start; read only
}

// New returns the Membership of a member. The caller must run the background loops
// [Membership.PublishPlacement], [Membership.SaveAbsences] and [Membership.RunAutopilot].
func New(h Host) *Membership {
	ms := &Membership{host: h, earlierAbsences: loadAbsences(&h)}
	ms.autopilot = autopilot.New(autopilot.Config{Cluster: ms, Interval: h.ElectionTimeout, Logger: h.Log})
	return ms
}

// RunAutopilot manages the members while this member is the leader, until ctx ends.
func (ms *Membership) RunAutopilot(ctx context.Context) error { return ms.autopilot.Run(ctx) }

// LastDecision returns the report of this member's autopilot. Its term is 0 unless this member is
// the leader.
func (ms *Membership) LastDecision() autopilot.Report { return ms.autopilot.Report() }
