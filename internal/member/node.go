package member

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/secret"
	"github.com/concord-kv/concord/internal/cluster/transport"
	"github.com/concord-kv/concord/internal/diagnosis/doctor"
	"github.com/concord-kv/concord/internal/member/access"
	"github.com/concord-kv/concord/internal/member/backups"
	"github.com/concord-kv/concord/internal/member/contacts"
	"github.com/concord-kv/concord/internal/member/events"
	"github.com/concord-kv/concord/internal/member/journaling"
	"github.com/concord-kv/concord/internal/member/keyhost"
	"github.com/concord-kv/concord/internal/member/leader/consistency"
	"github.com/concord-kv/concord/internal/member/lifecycle"
	"github.com/concord-kv/concord/internal/member/membership"
	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/member/password"
	"github.com/concord-kv/concord/internal/member/peertls"
	"github.com/concord-kv/concord/internal/member/reports"
	"github.com/concord-kv/concord/internal/member/rules"
	"github.com/concord-kv/concord/internal/member/stats"
	"github.com/concord-kv/concord/internal/member/watch"
	"github.com/concord-kv/concord/internal/member/writepath"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/snapshot"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/internal/sys/attempts"
	"github.com/concord-kv/concord/internal/sys/resolver"
	"github.com/concord-kv/concord/kv"
)

// Node is one member. It implements [kv.Store] and [kv.Cluster]. All methods are safe for
// concurrent use. After Close, or after the member has failed, methods return [kv.ErrClosed].
type Node struct {
	// These embedded components provide public methods of Node. None of them has a reference to the
	// Node; the constructors in parts.go pass each one only the dependencies that it needs.
	*access.Access
	*membership.Membership
	*reports.Reporter

	// Set by Open, then read only.
	cfg       Config
	log       *slog.Logger
	id        kv.MemberID
	keys      *secret.Ring // nil without a cluster secret
	peerTLS   *peertls.TLS // nil without TLS between members
	wal       *wal.Log
	snapshots *snapshot.Store
	machine   *machine.Machine
	timeline  *timeline
	journal   *journaling.Service
	replica   *replica.Replica
	path      *writepath.Path
	transport *transport.Transport // nil for a member without peers
	discovery *peerDiscovery       // nil unless the cluster was configured by name
	resolver  *resolver.Resolver
	wildcards *wildcards
	addresses *contacts.Addresses
	histories *contacts.Histories
	contacts  *contacts.Exchange // nil without a transport, and if an operator manages the members
	watches   *watch.Set
	rules     *rules.Host
	record    *doctor.Record
	attempts  *attempts.Tracker
	doctor    *doctor.Doctor
	removal   *lifecycle.Removal
	healing   *lifecycle.Healing

	comparison *consistency.Checker
	Backups    *backups.Host
	logHold    backups.LogHold
	Keys       *keyhost.Host
	memory     *memlimit.Monitor
	heap       memlimit.Heap
	// memoryScarce signals that the history must be compacted immediately to free memory.
	memoryScarce chan struct{}
	events       *events.Events
	counters     *stats.Counters
	passwords    *password.Hasher
	queues       clientQueues

	memberFile struct { // member.json
		mu   sync.Mutex
		file memberfile.File
	}
	conflicts  conflicts
	secretFile atomic.Pointer[string] // replaces Config.Cluster.SecretFile after a replacement of the keys
	claims     claims

	// snapshotAddrs are this member's own peer addresses, as its newest snapshot records them. Once
	// the member has started, only publishMember uses this field.
	snapshotAddrs []string

	closers       []closer           // run by Close in reverse order
	stopLoops     context.CancelFunc // nil until the loops run
	stopTransport context.CancelFunc // nil without a transport
	// done is a channel that is closed when the member has ended. After that, the field
	// closing.failed does not change.
	done    chan struct{}
	closing struct {
		once   sync.Once
		err    error       // the result of Close
		failed error       // the first error of a loop
		repair func()      // replaces damaged files from memory before a clean stop
		killed atomic.Bool // a test ends the member without handing over leadership
		// announce tells the other members about a clean stop. It can be nil.
		announce func()
		// Close sets these errors, and Stop returns them.
		leaveErr, majorityErr error
	}
}

var (
	_ kv.Store           = (*Node)(nil)
	_ kv.Cluster         = (*Node)(nil)
	_ kv.ClusterAdmin    = (*Node)(nil)
	_ kv.CallbackWatcher = (*Node)(nil)
)

func newNode(cfg Config) *Node {
	record := new(doctor.Record)
	log := record.Logger(cfg.Logger)
	hosts := resolver.New(cfg.Hooks.LookupHost)
	return &Node{
		resolver: hosts, closers: []closer{{name: "resolver", close: hosts.Close}},
		cfg: cfg, log: log, record: record, attempts: attempts.New(log), done: make(chan struct{}),
		events:       events.New(cfg.Logger, cfg.Observers, cfg.SlowRequests),
		wildcards:    newWildcards(cfg.Hooks),
		memoryScarce: make(chan struct{}, 1),
		counters:     new(stats.Counters), passwords: password.NewHasher(cfg.MemoryLimit), queues: newClientQueues(cfg.MemoryLimit),
		conflicts: conflicts{changed: make(chan struct{}, 1), others: map[uint64]foreignCluster{}},
	}
}

// closer describes how to close one resource that Open has opened.
type closer struct {
	name  string
	close func() error
}

func (n *Node) onClose(name string, f func() error) {
	n.closers = append(n.closers, closer{name: name, close: f})
}

// background runs f on a new goroutine. Close cancels the context of f and waits until f returns.
func (n *Node) background(name string, f func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		f(ctx)
	}()
	n.onClose(name, func() error {
		cancel()
		<-done
		return nil
	})
}

// runLoops runs each background loop of the member on its own goroutine. If one loop fails, all
// loops end and the member fails.
func (n *Node) runLoops(loops ...func(context.Context) error) {
	ctx, cancel := context.WithCancel(attempts.NewContext(writepath.AsCluster(context.Background()), n.attempts))
	n.stopLoops = cancel
	var group sync.WaitGroup
	var once sync.Once
	for _, loop := range loops {
		group.Go(func() {
			err := loop(ctx)
			if !n.isFailure(err) {
				return
			}
			once.Do(func() { n.closing.failed = err })
			n.events.MemberFailed(err)
			if !errors.Is(err, ErrRemovedWhileAbsent) {
				n.log.Error("member failed", "error", err)
			}
			cancel()
		})
	}
	go func() {
		group.Wait()
		// The others believe a failure only after Raft has stopped. runReplica reports lost
		// entries.
		if err := n.closing.failed; kv.CodeOf(err) == kv.DataLoss && !errors.Is(err, ErrLostEntries) {
			n.healing.AnnounceFailure(context.WithoutCancel(ctx), err)
		}
		if n.stopTransport != nil {
			n.stopTransport() // so that the other members notice the end immediately
		}
		close(n.done)
		n.path.Stop()
	}()
}

// isFailure reports whether the error that a background loop has returned must stop the member as
// failed.
func (n *Node) isFailure(err error) bool {
	if err == nil || errors.Is(err, context.Canceled) {
		return false
	}
	hasLeftOnRequest := n.removal.Requested() && errors.Is(err, ErrRemoved)
	return !hasLeftOnRequest
}

// Done returns a channel that is closed when the member has ended.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns the error that ended the member. It is nil while the member runs, and after Close.
func (n *Node) Err() error {
	select {
	case <-n.done:
		return n.closing.failed
	default:
		return nil
	}
}

// Ready waits until the member can serve linearizable reads. It returns [kv.ErrQuarantined] if the
// member is quarantined.
func (n *Node) Ready(ctx context.Context) error {
	for {
		err := n.path.Barrier(ctx, kv.Strong)
		switch {
		case err == nil:
			return n.path.CheckConflict()
		case ctx.Err() != nil:
			return ctx.Err()
		}
		select {
		case <-n.done:
			return errors.Join(kv.ErrClosed, n.closing.failed)
		default:
		}
		isTemporary := kv.CodeOf(err) == kv.Unavailable || errors.Is(err, kv.ErrOverloaded)
		if !isTemporary || errors.Is(err, kv.ErrQuarantined) {
			return err
		}
		select { // the barrier returns immediately if there is no leader
		case <-ctx.Done():
		case <-n.done:
		case <-time.After(n.cfg.Heartbeat):
		}
	}
}
