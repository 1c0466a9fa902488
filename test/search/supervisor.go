package search

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cli/clierr"
	"github.com/concord-kv/concord/internal/member"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/replica"
	state "github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/internal/sys/bounds"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/schema"
)

const (
	// dataDir is the data directory on each simulated disk. The path must not exist on the real
	// machine, because a member also queries the real operating system about this path.
	dataDir = "/simulated-disk/data"
	// restartDelay is RestartSec in deploy/systemd/concord.service.
	restartDelay = 3 * time.Second
	memoryLimit  = 2 << 30
)

// process is one run of a member, from Open to Close. It has one member ID.
type process struct {
	machine *machine
	// ctx ends when the process is told to stop, crashes, or has failed.
	ctx  context.Context
	stop context.CancelFunc
	// ended is closed when the process has ended and no longer uses the disk.
	ended chan struct{}

	node  atomic.Pointer[member.Node] // nil until Open has succeeded
	hooks testhooks.MemberHooks       // set before node
	// crashed is set by a simulated crash, and lostPower if the crash was a power failure. The
	// goroutines of a crashed member keep running until it is closed, but they can no longer use
	// the disk or the network.
	crashed, lostPower atomic.Bool
	sawFullDisk        atomic.Bool
	diskChanges        atomic.Int64
	applied            atomic.Uint64
	appliedTerm        atomic.Uint64
	pausedUntil        atomic.Int64  // since the start of the scenario
	leaderTerm         atomic.Uint64 // the last term in which the member has led
	differs            atomic.Bool   // the member has skipped a command, and has loaded no snapshot since then
	restores           atomic.Int64  // the number of snapshots that the member has loaded
	snapshotsAtSync    atomic.Int64  // the number of snapshot files when the member last stored one
	followsPowerLoss   bool          // read only
}

func (p *process) id() kv.MemberID {
	_, id, _ := p.node.Load().Identity()
	return id
}

// supervise starts the member on machine m in the background, and restarts it like systemd until
// the machine is switched off permanently.
func (c *cluster) supervise(m *machine) {
	c.supervisors.Go(func() {
		for !m.state().retired {
			p, listener := c.newProcess(m)
			if p == nil {
				time.Sleep(20 * time.Millisecond)
				continue
			}
			interrupted, err := c.runProcess(p, listener)
			if !interrupted {
				time.Sleep(c.handleExit(p, err))
			}
		}
	})
}

// newProcess creates a simulated member process on the machine m, and the listener for its peer
// connections. It returns nil if the member must stay stopped.
func (c *cluster) newProcess(m *machine) (*process, net.Listener) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, change := range m.beforeStart {
		change()
	}
	m.beforeStart = nil
	awaitsAddition := c.managed && m.rejoin
	if m.holds > 0 || m.parked || m.retired || m.destroyed || awaitsAddition {
		return nil, nil
	}
	p := &process{machine: m, ended: make(chan struct{})}
	p.ctx, p.stop = context.WithCancel(context.Background())
	p.sawFullDisk.Store(m.fillers > 0)
	p.followsPowerLoss = m.process != nil && m.process.lostPower.Load()
	m.process = p
	return p, c.net.Listen(m.addr)
}

// runProcess opens a member, runs it until it ends, and closes it. It returns true if the test has
// stopped or crashed the member.
func (c *cluster) runProcess(p *process, listener net.Listener) (interrupted bool, err error) {
	m, env := p.machine, c.environment(p)
	torn := p.followsPowerLoss && hasIncompleteWrite(m.disk)
	node, err := member.Open(testhooks.NewContext(p.ctx, env), c.observedConfig(p, listener))
	awaitServer, awaitBackups := func() {}, func() {}
	if err == nil {
		p.hooks = env.Member
		p.node.Store(node)
		clusterID, _, _ := node.Identity()
		c.raft.opened(m.name, clusterID)
		keptData := p.id() == m.state().id
		if torn && keptData {
			c.report.count(incompleteWrite)
		}
		awaitServer = c.serve(p, node)
		awaitBackups = c.scheduleBackups(p, node)
		m.update(func(s *machineState) {
			s.rejoin = false
			s.refusals = 0
			s.id = p.id()
		})
		select {
		case <-p.ctx.Done():
		case <-node.Done():
		}
		err = node.Err()
	}
	interrupted = p.ctx.Err() != nil && (err == nil || errors.Is(err, context.Canceled))
	p.stop()
	awaitServer()
	awaitBackups()
	switch {
	case node == nil:
	case p.crashed.Load():
		_ = env.Member.Kill() // its disk returns errors
	default:
		closeErr := node.Close()
		if interrupted && closeErr != nil && !p.crashed.Load() && !c.isExcused(p, closeErr) {
			c.report.fail("%s has not stopped cleanly: %v", m.name, closeErr)
		}
		err = errors.Join(err, closeErr)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	c.net.Stop(m.addr)
	c.net.Stop(m.clientAddr)
	m.disk.Kill()
	if p.lostPower.Load() {
		m.disk.Crash(newRand(c.seed + uint64(time.Since(c.start))))
	}
	close(p.ended)
	c.log.Info("PROCESS has ended", "member", m.name, "crashed", p.crashed.Load(), "error", err)
	return interrupted || p.crashed.Load(), err
}

func (c *cluster) environment(p *process) *testhooks.Environment {
	rate := c.clockRate(p.machine.number)
	return &testhooks.Environment{
		Files: processDisk{Mem: p.machine.disk, process: p, report: c.report},
		Dial:  func(ctx context.Context, addr string) (net.Conn, error) { return c.dialPeer(ctx, p.machine, addr) },
		Now: func() int64 {
			pause := time.Duration(p.pausedUntil.Load()) - time.Since(c.start)
			if pause > 0 && isReplicaLoop() {
				c.report.count(pausedReplica)
				sleep(p.ctx, pause)
			}
			return int64(readClock(time.Since(c.start), rate))
		},
		LookupHost: c.lookupHost,
	}
}

// isReplicaLoop reports whether the simulated clock is being read by the replica's Raft loop,
// runCore. Only this caller may be blocked to simulate SIGSTOP, because other callers may hold a
// mutex.
func isReplicaLoop() bool {
	pc, _, _, _ := runtime.Caller(2)
	return strings.HasSuffix(runtime.FuncForPC(pc).Name(), ".runCore")
}

// config returns the settings that the operator gives to the member on m.
func (c *cluster) config(m *machine, listener net.Listener) member.Config {
	peers := map[string]string{m.name: m.addr}
	for _, other := range c.planned() {
		peers[other.name] = other.addr
	}
	cfg := member.Config{
		Dir: dataDir, Name: m.name, Peers: peers, PeerAddr: m.addr, PeerListener: listener, Logger: c.log.With("member", m.name),
		ElectionTimeout: c.electionTimeout(), Heartbeat: c.electionTimeout() / 10,
		Zone: c.zoneOf(m), MemoryLimit: memoryLimit, CompileSchema: schema.Compile,
		Limits: kv.Limits{KeyBytes: maxKeyBytes},
		Heal:   !c.managed, ServeConflict: !c.managed, Rejoin: m.state().rejoin,
		OperatorManaged: c.managed, JoinExisting: m.state().joinsExisting && len(peers) > 1,
		History: c.level >= state.HistoryLevel, SnapshotBytes: c.snapshotBytes,
		Hooks: member.Hooks{
			InitialLevel: c.level,     // the members raise a lower one themselves
			Heap:         m.heap.Load, // all members share the real heap
			SegmentSize:  int64(c.bounds[bounds.LogSegmentBytes]),
		},
	}
	if c.discovers {
		c.useDiscovery(&cfg)
	}
	return cfg
}

// observedConfig also connects the member to the checkers.
func (c *cluster) observedConfig(p *process, listener net.Listener) member.Config {
	cfg := c.config(p.machine, listener)
	cfg.Logger = slog.New(observedLog{Handler: cfg.Logger.Handler(), process: p, report: c.report, raft: c.raft})
	cfg.Hooks.WrapMachine = func(inner replica.Machine) replica.Machine {
		if p.machine.hasData() {
			sleep(p.ctx, c.loadTime) // the member listens, and is about to read its snapshot
		}
		return observedMachine{Machine: inner, process: p, raft: c.raft}
	}
	cfg.Hooks.WrapTransport = func(inner replica.Transport) replica.Transport {
		return observedTransport{Transport: inner, process: p, raft: c.raft}
	}
	return cfg
}

// handleExit is called when a member has exited without being told to. It imitates how 'concord
// serve' and systemd react, and returns the delay before the restart.
func (c *cluster) handleExit(p *process, err error) time.Duration {
	m, opened := p.machine, p.node.Load() != nil
	m.update(func(s *machineState) { s.exit = err })
	if !c.isExcused(p, err) {
		c.report.fail("%s has ended without a cause: %v", m.name, err)
	}
	switch {
	case opened && errors.Is(err, member.ErrRemovedWhileAbsent):
		c.report.count("a member was removed while it was absent")
		return 0
	case opened && errors.Is(err, member.ErrLostEntries):
		c.report.count("a member has noticed lost entries")
		if !p.sawFullDisk.Load() { // otherwise it may have been unable to record this
			c.raft.forbid(p.id(), "it has noticed that its log lacks acknowledged entries")
		}
		m.notify(lostEntries, 0)
		return 0
	case err == nil, clierr.ExitCode(err) == clierr.ExitConflict:
		m.update(func(s *machineState) { s.parked = true })
		return 0
	}
	m.update(func(s *machineState) { s.refusals++ })
	return restartDelay
}

// isExcused reports whether an injected fault or an operator's command justifies that a member has
// exited with err. An earlier crash or a network fault alone does not justify an exit.
func (c *cluster) isExcused(p *process, err error) bool {
	s := p.machine.state()
	switch {
	case errors.Is(err, member.ErrRemovedWhileAbsent):
		mayBeDead := c.deadAfter != 0 // no fault lasts as long as the default time
		return mayBeDead || s.damaged
	case err == nil:
		return s.removing
	case errors.Is(err, member.ErrLostEntries) && p.node.Load() != nil:
		return s.oldCopy // the start must detect all other damage, because the member could vote before a leader tells it
	case errors.Is(err, member.ErrRemoved):
		return s.removing || s.damaged
	}
	return s.damaged || p.sawFullDisk.Load()
}

// crash ends the process of m immediately. With lostPower, the disk loses unsynced data. crash does
// not block, so the goroutines of the member can call it.
func (c *cluster) crash(m *machine, lostPower bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.process
	if p == nil {
		return
	}
	select {
	case <-p.ended:
		if lostPower {
			m.disk.Crash(newRand(c.seed + uint64(time.Since(c.start))))
		}
		return
	default:
	}
	p.crashed.Store(true)
	c.net.Stop(m.addr)
	c.net.Stop(m.clientAddr)
	if lostPower {
		p.lostPower.Store(true)
	}
	p.stop()
}

// hold keeps the member from starting until the returned function is called.
func (m *machine) hold() (release func()) {
	m.update(func(s *machineState) { s.holds++ })
	return func() { m.update(func(s *machineState) { s.holds-- }) }
}

// whileStopped calls f between a clean stop and the next start.
func (m *machine) whileStopped(f func() error) error {
	defer m.hold()()
	<-m.terminate()
	return f()
}

// terminate begins a clean stop, like SIGTERM. The returned channel is closed when the process has
// ended.
func (m *machine) terminate() <-chan struct{} {
	p := m.state().process
	if p == nil {
		ended := make(chan struct{})
		close(ended)
		return ended
	}
	p.stop()
	return p.ended
}
