package replica

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/replica/core"
	"github.com/concord-kv/concord/internal/sys/attempts"
)

// Config configures a [Replica]. Fields are required unless their comment states a default.
type Config struct {
	// ID is the ID of this member. It must not be 0 or the ID of a removed member.
	ID uint64
	// Cluster is the cluster ID. Snapshots contain it.
	Cluster uint64
	// LostIndex is the index of an entry that this member has committed but a later leader lacks,
	// or 0. It carries [State.LostIndex] across a restart.
	LostIndex uint64
	// Machine is the state machine. The replica restores it from a snapshot.
	Machine Machine
	// StateBytes returns the memory in bytes that the state machine uses, so that a member can
	// refuse a snapshot that does not fit. It may be nil.
	StateBytes func() int64
	// DiskSpace returns the size and the free space of the disk in bytes, so that a member can
	// refuse a snapshot that does not fit. It may be nil. An unknown size is not positive.
	DiskSpace func() (size, free int64)
	Log       Log
	// Snapshots stores the member's snapshots. At the first start of a new cluster, it must contain
	// a snapshot at index 1; see [BootstrapSnapshot]. A member that joins an existing cluster
	// starts without snapshots.
	Snapshots SnapshotStore
	// Transport may be nil in a cluster of one member.
	Transport Transport
	Options   Options
	// Now returns the monotonic time in nanoseconds, including the time in which the
	// computer was suspended. The default is CLOCK_BOOTTIME.
	Now func() int64
	// Wall returns the wall-clock time that a leader writes into log entries, in Unix milliseconds;
	// see [core.Input.Wall]. The default function returns 0.
	Wall func() int64
	// Rank orders the voters for a leadership transfer without a target. Among the voters that are
	// up to date, the one with the lowest rank becomes the leader. Rank may be nil, and must not
	// block.
	Rank func(voter uint64) int
	// Receiving reports whether a large message from a member is arriving slowly. It distinguishes
	// a slow link from a broken one. It may be nil, and must not block.
	Receiving func(from uint64) bool
	// AwaitsRest reports whether such a message is incomplete, even if its parts have stopped
	// arriving. It may be nil, and must not block.
	AwaitsRest func(from uint64) bool
	// Logger may be nil.
	Logger *slog.Logger
	// Observer may be the zero value.
	Observer Observer
	// EntryTimes, if not nil, records the times of log entries, so that the state machine can read
	// when an entry was queued, written and committed.
	EntryTimes *EntryTimes
}

// Replica runs Raft for one member: it writes the log and applies the committed entries. Its
// methods are safe for concurrent use. A call that comes before Run blocks until Run starts.
type Replica struct {
	cfg Config // set by New, then read only

	// Owned by runCore.
	core     *core.Core
	rejected rejectedMessages
	yielder  yielder
	// failedSends has an element for each member to which this leader has sent a snapshot.
	failedSends map[uint64]*attempts.Reminder

	// These limit the log output about lasting failures.
	stalls, failedSnapshots, incompleteReceipts attempts.Reminder

	// Owned by runTasks.
	applier *core.Applier
	changes []changeResult // of the current task

	// Work for runCore, writeLog and runTasks.
	inbox         *inbox
	peersRequests chan chan<- Peers
	writes        *workQueue[logWork]
	tasks         *workQueue[applyWork]
	// truncateBefore is the index of the first log entry that is still needed, or 0.
	truncateBefore atomic.Uint64
	fault          atomic.Uint32 // see SetFault
	memoryLimit    atomic.Int64  // see SetMemory

	// Calls in progress.
	proposals *proposals
	reads     readRounds
	progress  progress
	snapshots snapshotRequests
	receiving atomic.Pointer[incomingSnapshot] // nil unless a snapshot is being received

	// runCore stores the Raft state here. When the term, leader or role changes, runCore closes and
	// replaces the channel r.changed.
	state   atomic.Pointer[State]
	changed atomic.Pointer[chan struct{}]

	running struct {
		ctx     context.Context
		cancel  context.CancelCauseFunc
		group   sync.WaitGroup
		started atomic.Bool
	}
}

// New calls [RestoreState] and returns the replica. Run applies the later entries of the log.
func New(cfg Config) (*Replica, error) {
	opt, err := cfg.Options.WithDefaults()
	if err != nil {
		return nil, err
	}
	cfg.Options = opt
	if cfg.Now == nil {
		cfg.Now = boottime
	}
	if cfg.Wall == nil {
		cfg.Wall = func() int64 { return 0 }
	}
	if cfg.EntryTimes == nil {
		cfg.EntryTimes = new(EntryTimes)
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.StateBytes == nil {
		cfg.StateBytes = func() int64 { return 0 }
	}
	snapshot, err := RestoreState(cfg)
	if err != nil {
		return nil, err
	}
	snapshot.Memory = cfg.StateBytes()
	var random [16]byte
	if _, err := rand.Read(random[:]); err != nil {
		return nil, fmt.Errorf("generate incarnation: %w", err)
	}
	incarnation := binary.LittleEndian.Uint64(random[:])
	c, err := core.New(core.Config{
		ID:          cfg.ID,
		Incarnation: incarnation,
		Seed:        binary.LittleEndian.Uint64(random[8:]),
		Now:         cfg.Now(),
		Snapshot:    snapshot,
		Log:         cfg.Log,
		Options:     opt,
		Rank:        cfg.Rank,
		Receiving:   cfg.Receiving,
		AwaitsRest:  cfg.AwaitsRest,
		LostIndex:   cfg.LostIndex,
		Logger:      raftLogger{cfg.Logger},
	})
	if err != nil {
		return nil, err
	}
	r := &Replica{
		cfg:           cfg,
		core:          c,
		yielder:       yielder{gosched: runtime.Gosched},
		failedSends:   map[uint64]*attempts.Reminder{},
		applier:       core.NewApplier(cfg.Machine, cfg.ID, incarnation, snapshot),
		inbox:         newInbox(max(64<<20, 2*int64(opt.MaxCommandBytes))),
		writes:        newWorkQueue[logWork](),
		tasks:         newWorkQueue[applyWork](),
		peersRequests: make(chan chan<- Peers),
	}
	r.proposals = newProposals(opt, cfg.Now, r.inbox.wakeUp)
	r.running.ctx, r.running.cancel = context.WithCancelCause(context.Background())
	r.progress.applied.Store(snapshot.Index)
	r.state.Store(new(c.State()))
	r.logProblems(&State{}, &State{LostIndex: cfg.LostIndex})
	r.changed.Store(new(make(chan struct{})))
	return r, nil
}

// Run runs the member until ctx ends, and then returns nil. It returns an error if the member
// cannot continue, for example after a failed log write. When Run returns, all goroutines of the
// replica have ended and all calls have returned. Run may be called once.
func (r *Replica) Run(ctx context.Context) error {
	wasStarted := r.running.started.Swap(true)
	if wasStarted {
		return errors.New("replica: Run was called twice")
	}
	stop := context.AfterFunc(ctx, func() { r.running.cancel(nil) })
	defer stop()
	r.spawn("run raft", r.runCore)
	r.spawn("write log", r.writeLog)
	r.spawn("apply entries", r.runTasks)
	<-r.running.ctx.Done()
	r.inbox.close()
	r.running.group.Wait()
	r.proposals.close()
	r.reads.close(ErrClosed)
	r.progress.reject(ErrClosed)
	r.snapshots.close(ErrClosed)
	if err := context.Cause(r.running.ctx); err != context.Canceled {
		return err
	}
	return nil
}

// spawn runs f in a goroutine. If f returns an error or panics, the replica stops with
// an error that names the task.
func (r *Replica) spawn(task string, f func() error) {
	r.running.group.Go(func() {
		defer func() {
			if p := recover(); p != nil {
				r.cfg.Logger.Error("replica panicked", "task", task, "panic", p, "stack", string(debug.Stack()))
				err, ok := p.(error)
				if !ok {
					err = fmt.Errorf("%v", p)
				}
				r.fail(fmt.Errorf("replica: %s: panic: %w", task, err))
			}
		}()
		if err := f(); err != nil {
			r.fail(fmt.Errorf("%s: %w", task, err))
		}
	})
}

// fail stops the replica. Run returns the error of the first call of fail.
func (r *Replica) fail(err error) { r.running.cancel(err) }

// Stopped reports whether the replica has stopped or failed.
func (r *Replica) Stopped() bool { return r.running.ctx.Err() != nil }

func (r *Replica) stopped() <-chan struct{} { return r.running.ctx.Done() }

// Propose replicates a copy of cmd, and waits until this member has applied it. The first result
// comes from the state machine, and may itself be an error value.
//
// If Propose fails with ErrOutcomeUnknown, cmd may have been executed. Any other failure means that
// it was not.
func (r *Replica) Propose(ctx context.Context, cmd []byte) (any, error) {
	value, _, err := r.ProposeTimed(ctx, cmd, 0)
	return value, err
}

// ProposeTimed is like Propose, but also returns the command's [Timing], or nil if
// [Replica.SetTiming] is off. With a nonzero delay, the command may wait for other commands to
// share its log entry.
func (r *Replica) ProposeTimed(ctx context.Context, cmd []byte, delay time.Duration) (any, *Timing, error) {
	if len(cmd) > r.cfg.Options.MaxCommandBytes {
		return nil, nil, ErrTooLarge
	}
	if err := ctx.Err(); err != nil {
		return nil, nil, err
	}
	w, wake, err := r.proposals.add(cmd, delay)
	if err != nil {
		return nil, nil, err
	}
	if wake {
		r.inbox.wakeUp()
	}
	return w.waitTimed(ctx)
}

// ProposeAsLeader is like Propose, but only the leader of the given term can execute
// cmd. Background tasks of the leader use it. ErrNotLeader means that cmd was not
// executed and will not be.
func (r *Replica) ProposeAsLeader(ctx context.Context, term uint64, cmd []byte) (any, error) {
	if len(cmd) > r.cfg.Options.MaxCommandBytes {
		return nil, ErrTooLarge
	}
	s := r.state.Load()
	leadsInTerm := term != 0 && s.Role == Leader && s.Term == term
	if !leadsInTerm {
		return nil, ErrNotLeader
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	w, err := r.proposals.addTermBound(term, cmd)
	if err != nil {
		return nil, err
	}
	r.inbox.wakeUp()
	return w.wait(ctx)
}

// ReadIndex returns when this member has applied all entries that were committed before the call. A
// read of the state machine is then linearizable. To determine these entries, the leader needs a
// response from a quorum, unless it is the only voter.
func (r *Replica) ReadIndex(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if s := r.state.Load(); s.OnlyVoter && r.running.ctx.Err() == nil { // saves a tenth of the CPU time of a get
		return r.WaitApplied(ctx, s.Commit)
	}
	w := newWaiter(&r.proposals.waiters)
	start, err := r.reads.join(w)
	if err != nil {
		w.free()
		return err
	}
	if start {
		r.inbox.wakeUp()
	}
	_, err = w.wait(ctx)
	return err
}

// LeaderRead reports whether this member holds the read lease and has applied all committed
// entries. If the result is true, a read of the state machine after the call is linearizable. The
// result is always false if read leases are disabled.
func (r *Replica) LeaderRead() bool {
	s := r.state.Load()
	return s.LeaseUntil != 0 && r.progress.applied.Load() >= s.Commit && r.cfg.Now() < s.LeaseUntil
}

// SetReadLease changes Options.ReadLease at run time. Before passing true, save the setting on
// disk: after a restart, the member must know that it may have granted a read lease, so that it
// does not vote too early.
func (r *Replica) SetReadLease(on bool) {
	r.inbox.put(core.Input{Kind: core.InputSetReadLease, OK: on})
}

// WaitApplied returns when this member has applied the entry at index.
func (r *Replica) WaitApplied(ctx context.Context, index uint64) error {
	if r.progress.applied.Load() >= index {
		return nil
	}
	w := newWaiter(&r.proposals.waiters)
	r.progress.waitFor(index, w)
	_, err := w.wait(ctx)
	return err
}

// Receive accepts a message from another member. The caller must not modify payload
// afterwards. Receive blocks while too many messages are queued.
func (r *Replica) Receive(from uint64, ch Channel, payload []byte) {
	r.inbox.receive(from, payload, ch == transport.Control)
}

// PeerUp tells the replica that a connection to another member was opened.
func (r *Replica) PeerUp(id uint64) { r.inbox.put(core.Input{Kind: core.InputPeerUp, Peer: id}) }

// PeerDown tells the replica that the connection to another member was closed.
func (r *Replica) PeerDown(id uint64) { r.inbox.put(core.Input{Kind: core.InputPeerDown, Peer: id}) }
