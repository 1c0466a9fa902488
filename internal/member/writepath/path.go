package writepath

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/kv"
)

// Host gives a [Path] access to the components of its member.
type Host struct {
	ID   kv.MemberID
	Done <-chan struct{} // closed when the member has ended

	// Level is the feature level from which the member serves. A request waits for it at most
	// LevelTimeout.
	Level        uint32
	LevelTimeout time.Duration

	Machine *machine.Machine
	WAL     *wal.Log
	Events  *events.Events
	Log     *slog.Logger

	// Caller identifies the client of a request. It may use the Path.
	Caller func(context.Context) *kv.Caller
	// Conflict returns an error while a second cluster forbids writes. Most writes call it, so it
	// must be fast.
	Conflict func() error
	// Status is called only while the disk is full.
	Status func() kv.Status
	// OnStop is called when the member stops serving, possibly several times. It must not block.
	OnStop func()
}

// Path checks the proposals and reads of one member. It is safe for concurrent use.
type Path struct {
	host Host

	// Set by Attach, then read only.
	replica  *replica.Replica
	replayTo uint64

	caughtUp   atomic.Bool
	service    service
	quarantine quarantine
}

// New returns the Path of a member. Call [Path.Attach] and [Path.LoadDifference] before the first
// request, and run [Path.WatchQuarantine].
func New(h Host) *Path {
	p := &Path{host: h, quarantine: quarantine{found: make(chan struct{}, 1)}}
	p.service.resume()
	return p
}

// Attach connects the Path to the replica, which is built from parts that already need the Path.
// replayTo is the commit index that was stored at the start.
func (p *Path) Attach(r *replica.Replica, replayTo uint64) {
	p.replica = r
	p.replayTo = replayTo
}
