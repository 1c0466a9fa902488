package bootstrap

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// Client sends queries to other processes. The transport implements it.
type Client interface {
	// Call sends a query to the process at addr, and returns the result of HandleQuery in that
	// process. It returns [ErrStarting] if that process answers no queries yet. Call must return
	// when ctx ends.
	Call(ctx context.Context, addr string, payload []byte) ([]byte, error)
}

// Store writes the [Record] of this process to disk. It is called by one goroutine at a
// time.
type Store interface {
	// SaveRecord replaces this process's stored bootstrap state with r, and blocks until r is
	// durable. If it fails, the process sends no more bootstrap messages.
	SaveRecord(r Record) error
}

// Config configures a Bootstrapper. Settings, Record, Client and Store are required.
type Config struct {
	Settings
	// Record is the bootstrap state that Store saved last. For a new process, it has only a random
	// ID.
	Record Record
	Client Client
	Store  Store
	// Interval is the time between two queries to a process; default 100 ms.
	Interval time.Duration
	// Unit is the time that a few round trips take at most; default 1 s. The time limits for other
	// processes are multiples of it.
	Unit time.Duration
	// Passive is true if the process only answers queries, and never changes its Record. The caller
	// must not call Run.
	Passive bool
	// Logger receives the reasons why the bootstrap is not complete; default none.
	Logger *slog.Logger
	// OnDuplicate is an optional callback. If this process is a member of a cluster, the callback
	// is called for each message from a different cluster that has the same name. The callback must
	// not call methods of the Bootstrapper.
	OnDuplicate func(*DuplicateCluster)
	// OnClone is like OnDuplicate, for [Output.Clone].
	OnClone func(addrs []string)
	// Leaderless reports whether the cluster of this process has no leader. Optional.
	Leaderless func() bool
	// MayExist returns why the caller cannot rule out that a cluster exists, or "". It must not
	// call the Bootstrapper. Optional.
	MayExist func() string
	// Observations describes why other processes are missing, the most useful text first. It may
	// change failed, the last error of each address. It must not call the Bootstrapper. Optional.
	Observations func(failed map[string]error) []string
	// OnWaiting is called with the reason why the bootstrap is not complete, each time that the
	// reason changes. It must not call the Bootstrapper. Optional.
	OnWaiting func(reason string)
}

// Bootstrapper runs the bootstrap protocol for one process.
type Bootstrapper struct {
	// Set by New, then read only.
	cfg Config

	mu              sync.Mutex
	machine         *Machine
	steppedAt       time.Time // of the last step of the machine
	targets         map[string]*target
	startQuery      func(*target) // set while Run or WatchDuplicates runs
	storeErr        error         // error of Store; no messages are sent after it
	formed          *Proposal
	finished        bool          // the cluster was formed or the bootstrap has failed
	done            chan struct{} // closed when finished is set
	err             error
	logged          map[string]loggedProblem
	waitingFor      string // reason why the bootstrap is not complete
	loggedMayExist  string // last result of whyClusterMayExist that was logged
	loggedAvailable int    // number of available processes in the last log message
}

// New returns a Bootstrapper. It is ready at once to answer the bootstrap queries of other
// processes.
func New(cfg Config) (*Bootstrapper, error) {
	cfg.Unit = cmp.Or(cfg.Unit, time.Second)
	cfg.Lost = cmp.Or(cfg.Lost, lostUnits*cfg.Unit)
	m, err := NewMachine(cfg.Settings, cfg.Record, rand.Uint64)
	if err != nil {
		return nil, err
	}
	if cfg.Interval == 0 {
		cfg.Interval = 100 * time.Millisecond
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	b := &Bootstrapper{
		cfg: cfg, steppedAt: time.Now(), machine: m, targets: map[string]*target{},
		finished: cfg.Passive, done: make(chan struct{}), logged: map[string]loggedProblem{},
	}
	for name, addrs := range cfg.Peers {
		if name != cfg.Name {
			b.targets[name] = b.newTarget(name, addrs...)
		}
	}
	if p := cfg.Record.Proposal; p != nil {
		b.addAddrs(p.memberAddrs()...)
	}
	return b, nil
}

// AddAddrs adds addresses at which to look for other members. It does nothing if [Config].Peers
// already lists the members. It may be called at any time. Duplicates, addresses of other clusters
// and this process's own address are harmless.
func (b *Bootstrapper) AddAddrs(addrs ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addAddrs(addrs...)
}

// addAddrs is AddAddrs for callers that hold mu.
func (b *Bootstrapper) addAddrs(addrs ...string) {
	if b.cfg.Peers != nil {
		return
	}
	for _, addr := range addrs {
		if t := b.targets[addr]; t != nil {
			if t.err != nil {
				t.queryNow()
			}
			continue
		}
		if slices.Contains(b.cfg.Addrs, addr) || !validStrings([]string{addr}, 1) || len(b.targets) >= maxTargets {
			continue
		}
		t := b.newTarget("", addr)
		b.targets[addr] = t
		if b.startQuery != nil {
			b.startQuery(t)
		}
	}
}

// HandleQuery responds to a query of another process. It may be called at any time. A member must
// continue to pass queries to HandleQuery after the bootstrap, so that a process that starts later
// learns that the cluster already exists.
func (b *Bootstrapper) HandleQuery(query []byte) ([]byte, error) {
	s, err := decode(query)
	if err != nil {
		return nil, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.step(Input{Received: s})
	if b.storeErr != nil {
		return nil, b.storeErr
	}
	if s.ClusterName == b.cfg.ClusterName && !b.finished {
		b.addAddrs(s.PeerAddrs...)
	}
	return b.encodeStatus(), nil
}

// encodeStatus encodes the bootstrap status of this process, to be sent to another process. mu must
// be held.
func (b *Bootstrapper) encodeStatus() []byte {
	s := b.machine.Status()
	s.Leaderless = b.cfg.Leaderless != nil && b.cfg.Leaderless()
	return s.encode()
}

// Run queries the other processes until the new cluster is formed, and returns the
// cluster. All members return the same result. The error is a [ClusterExistsError] if a
// cluster exists that does not include this process, or an error from Store or ctx.
func (b *Bootstrapper) Run(ctx context.Context) (*Proposal, error) {
	b.runQueries(ctx, func(ctx context.Context) {
		tick := time.NewTicker(b.cfg.Interval)
		defer tick.Stop()
		for {
			b.mu.Lock()
			b.step(Input{})
			b.mu.Unlock()
			b.logProblems()
			select {
			case <-b.done:
				return
			case <-ctx.Done():
				return
			case <-tick.C: // re-evaluate timeouts
			}
		}
	}, b.queryLoop)
	b.mu.Lock()
	p := b.formed
	err := b.err
	finished := b.finished
	waitingFor := b.waitingFor
	b.mu.Unlock()
	if !finished {
		return nil, fmt.Errorf("%s: %w", waitingFor, context.Cause(ctx))
	}
	if p != nil && p.Proposer == b.cfg.Record.ID {
		b.announceResult(ctx)
	}
	return p, err
}

// WatchDuplicates searches for another cluster with the same name until ctx ends. It
// queries the addresses that were passed to AddAddrs. A member calls it after the
// bootstrap.
func (b *Bootstrapper) WatchDuplicates(ctx context.Context) error {
	b.runQueries(ctx, func(ctx context.Context) { <-ctx.Done() }, b.slowQueryLoop)
	return nil
}

// runQueries calls query() in a separate goroutine for each target, including targets that are
// added later. It stops these goroutines when wait() returns.
func (b *Bootstrapper) runQueries(ctx context.Context, wait func(context.Context), query func(context.Context, *target)) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var wg sync.WaitGroup
	b.mu.Lock()
	b.startQuery = func(t *target) { wg.Go(func() { query(ctx, t) }) }
	for _, t := range b.targets { // the order does not matter
		b.startQuery(t)
	}
	b.mu.Unlock()
	wait(ctx)
	b.mu.Lock()
	b.startQuery = nil
	b.mu.Unlock()
	stop()
	wg.Wait()
}

// announceResult tells the other members that the cluster is formed. A member that misses the
// message finds out with its next query.
func (b *Bootstrapper) announceResult(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 5*b.cfg.Interval)
	defer cancel()
	b.runQueries(ctx, func(context.Context) {}, b.query)
}

// step passes an event to the bootstrap state machine. It saves the machine's durable state if that
// has changed, and then executes the returned actions. mu must be held.
func (b *Bootstrapper) step(in Input) {
	if b.storeErr != nil {
		return
	}
	// Run makes a step in each interval, so a much longer pause means that this process was
	// suspended. It could not have found a cluster then, so that time does not count.
	in.Now = b.machine.now + min(time.Since(b.steppedAt), 2*b.cfg.Interval)
	b.steppedAt = time.Now()
	if b.finished { // the result is final
		if b.formed != nil {
			b.reportDuplicate(b.machine.Step(in))
		}
		return
	}
	in.MayExist = b.whyClusterMayExist() != ""
	out := b.machine.Step(in)
	if out.Save != nil {
		// Save the bootstrap record before sending it to other processes. The record says which new
		// cluster this process has agreed to join. If a crash erased that promise, the process
		// could become a member of two clusters.
		err := b.cfg.Store.SaveRecord(*out.Save)
		switch {
		case err != nil:
			b.storeErr = fmt.Errorf("save the bootstrap record: %w", err)
			out = Output{Err: b.storeErr}
		case out.Save.Proposal != nil:
			b.addAddrs(out.Save.Proposal.memberAddrs()...)
		}
	}
	if out.QueryAll {
		for _, t := range b.targets {
			t.queryNow()
		}
	}
	b.reportDuplicate(out)
	if out.Formed != nil || out.Err != nil {
		b.finished = true
		b.formed = out.Formed
		b.err = out.Err
		close(b.done)
	}
}

func (b *Bootstrapper) reportDuplicate(out Output) {
	if out.Duplicate != nil && b.cfg.OnDuplicate != nil {
		b.cfg.OnDuplicate(out.Duplicate)
	}
	if out.Clone != nil && b.cfg.OnClone != nil {
		b.cfg.OnClone(out.Clone)
	}
}
