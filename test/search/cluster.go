package search

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
)

// cluster contains the simulated machines, the network and the checkers of one test scenario. A
// goroutine must not sleep while it holds a mutex of this package, because virtual time does not
// advance while another goroutine waits for that mutex.
type cluster struct {
	// Set by newCluster, then read only.
	settings
	start  time.Time
	net    *memnet.Network
	log    *slog.Logger
	report *report
	raft   *raftChecker
	locks  *lockChecker

	// rootToken is the access token with the role root that the network clients use. It is empty if
	// authentication is disabled. It needs no lock, because it changes only while no client runs.
	rootToken string
	// histories contains the recorded client operations, with one element per lifetime of the
	// cluster. A new lifetime begins when the cluster is rebuilt after losing its data. Only
	// runRounds changes the slice.
	histories []*history
	// initialSize is the number of members with which the cluster was created. It determines the
	// default number of voters.
	initialSize int

	values      atomic.Int64 // makes each written value unique
	supervisors sync.WaitGroup
	triggers    triggers
	backupDisk  backupDisk
	rebuild     atomic.Pointer[rebuild] // set by a disaster

	mu       sync.Mutex
	machines []*machine // including the retired ones

	routesMu sync.Mutex
	routes   map[route]routeFaults
}

// machine is a computer with a disk, on which a supervisor runs one member.
type machine struct {
	// Set by addMachine, then read only.
	number                 int
	name, addr, clientAddr string
	disk                   *vfs.Mem
	triggers               *triggers // of the cluster

	heap   atomic.Int64 // the bytes that its member uses in addition to the data
	hasLed atomic.Bool  // one of its processes was a leader

	mu sync.Mutex
	machineState
}

// machineState is guarded by machine.mu.
type machineState struct {
	process *process // the current or the last one; nil before the first
	// holds is the number of active faults that keep the member stopped. The member is restarted
	// only when it is 0.
	holds int
	// beforeStart contains functions that modify the disk. They run once, after the member has
	// stopped and before it starts again.
	beforeStart []func()
	lastChange  uint64 // the index of the newest membership change that a process has applied
	syncDelay   time.Duration
	hangs       int // the number of faults that keep a sync from returning
	fillers     int // the number of faults that keep the disk full

	// rejoin gives the next start the flag --rejoin. In a managed cluster, the start waits for
	// addByHand instead.
	rejoin        bool
	joinsExisting bool // the flag --initial-cluster-state=existing
	// A member is "parked" if it has exited and systemd would not restart it. It is "retired" if
	// its host is switched off for good.
	parked, retired bool
	destroyed       bool // by a disaster
	unlisted        bool // seedName lacks its address
	// refusals counts how often the member has refused to run, that is, exited with an error. It is
	// reset by a successful start, and when the injected faults end.
	refusals int
	exit     error // with which the member has last ended by itself

	// id is the member's ID at its last successful start. faultyID is the ID that it had when a
	// fault last damaged its disk.
	id, faultyID kv.MemberID

	// These fields excuse failures.
	damaged  bool // a fault has changed the files
	oldCopy  bool // a fault has put an old copy back
	diverged bool // the member has skipped a command
	removing bool // the operator has requested its removal
}

func (s *machineState) markDamaged() {
	s.damaged = true
	s.faultyID = s.id
}

// endExcuses clears the flags that excuse failures of this member, so that the test reports such
// failures again. Call it when the cluster has recovered from an injected fault.
func (s *machineState) endExcuses() {
	s.diverged = false
	s.removing = false
	// Stop tolerating errors from a damaged disk only if the member has rejoined with a new ID
	// since the damage. A member with the old ID may not have noticed the damage yet.
	if s.id != s.faultyID {
		s.damaged = false
		s.oldCopy = false
	}
}

func newCluster(s scenario, log *slog.Logger, r *report) *cluster {
	return &cluster{
		settings: s.settings, start: time.Now(), net: memnet.New(), log: log, report: r, raft: newRaftChecker(r),
		locks: newLockChecker(r), routes: map[route]routeFaults{}, initialSize: s.founders,
	}
}

// addMachine adds a machine with an empty disk. Call [cluster.supervise] to start a member on it.
func (c *cluster) addMachine() *machine { return c.addMachineWith(machineState{}) }

func (c *cluster) addMachineWith(s machineState) *machine {
	c.mu.Lock()
	defer c.mu.Unlock()
	number := len(c.machines) + 1
	name := fmt.Sprintf(nameFormat, number)
	m := &machine{number: number, name: name, addr: name + peerPort, clientAddr: name + ":2379", disk: &vfs.Mem{CanExchange: c.canExchange}}
	m.triggers = &c.triggers
	m.machineState = s
	m.syncDelay = c.syncTime
	c.log.Info("MACHINE", "member", name, "place", c.describePlace(number))
	c.net.SetUplink(m.addr, c.uplinkOf(m))
	for _, other := range c.machines {
		distance := routeFaults{delay: c.roundTrip(number, other.number) / 2}
		c.addRouteFaults(route{m.addr, other.addr}, distance)
		c.addRouteFaults(route{other.addr, m.addr}, distance)
	}
	for host := range clientHosts {
		c.addRouteFaults(route{clientHost(host), m.clientAddr}, routeFaults{delay: c.latency})
	}
	c.machines = append(c.machines, m)
	return m
}

// planned returns the machines that should run a member, which are all machines that were not
// switched off permanently.
func (c *cluster) planned() []*machine {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.machines), func(m *machine) bool { return m.state().retired })
}

// expectedNumbers returns the numbers that identify the simulated machines of a test round. It
// includes the machines that will join during the round.
func (c *cluster) expectedNumbers(r round) (numbers []int) {
	for _, m := range c.planned() {
		numbers = append(numbers, m.number)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	next := len(c.machines) + 1
	for _, s := range r.steps {
		for _, f := range s.faults {
			if f.name == "join" {
				numbers = append(numbers, next)
				next++
			}
		}
	}
	return numbers
}

func (m *machine) state() machineState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.machineState
}

func (m *machine) update(change func(*machineState)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change(&m.machineState)
}

// running returns the current process on machine m. It returns nil if the member is still starting,
// is stopping or has stopped.
func (m *machine) running() *process {
	p := m.state().process
	if p == nil || p.node.Load() == nil || p.ctx.Err() != nil {
		return nil
	}
	return p
}

func (c *cluster) running() (all []*process) {
	for _, m := range c.planned() {
		if p := m.running(); p != nil {
			all = append(all, p)
		}
	}
	return all
}

// resolve returns the simulated host that a fault targets, or nil if the target is anyMember.
func (c *cluster) resolve(target int) *machine {
	if target == anyMember {
		return nil
	}
	planned := c.planned()
	if target != theLeader {
		return planned[target%len(planned)]
	}
	leader, term := planned[0], kv.Term(0)
	for _, p := range c.running() {
		if s := p.node.Load().Status(); s.Leader == s.Member && s.Term > term {
			leader, term = p.machine, s.Term
		}
	}
	return leader
}

// shutDown ends all members.
func (c *cluster) shutDown() {
	for _, m := range c.planned() {
		c.retire(m)
	}
	c.supervisors.Wait()
	time.Sleep(time.Minute) // package coord gives up its leases in the background
}

func (c *cluster) retire(m *machine) {
	m.update(func(s *machineState) { s.retired = true })
	c.crash(m, false)
}

// sleep waits for the duration d and returns true. It returns false as soon as ctx ends.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// await calls check repeatedly until it returns nil. If the time limit passes first, await returns
// the last error.
func await(limit time.Duration, check func() error) error {
	deadline := time.Now().Add(limit)
	for {
		err := check()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(250 * time.Millisecond)
	}
}
