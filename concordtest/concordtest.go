// Package concordtest runs complete clusters in a test. Programs that use Concord can test
// how they behave when the leader fails, when there is no majority, when a lease
// expires, or when a disk is lost.
//
//	c := concordtest.Start(t, 3)
//	lock := NewLock(c.Node(0))
//	c.Kill(c.Leader())
//	// Does exactly one client still hold the lock?
//
// The members are real members of package concord in this process. Only their
// environment is simulated. The disks are in memory, and [Cluster.Kill] discards data
// that was not synced. The network is in memory, and [Cluster.Partition] interrupts it.
// [Cluster.Advance] advances cluster time. The members use no ports, files or
// processes, so several clusters can run at the same time.
//
// Start a cluster in a bubble of testing/synctest if possible. Elections and timeouts
// then take no real time, and a busy machine causes no additional elections.
//
// A test observes these results of failures:
//
//   - After [Cluster.Kill] of the leader, the other members elect a new leader immediately. After a
//     partition has isolated the leader, they start an election after 0.5 to 1 s.
//   - A write to a leader without a majority waits until its context ends. The error wraps
//     kv.ErrUnavailable.
//   - After five election timeouts without a majority (2.5 s), writes fail with kv.ErrNoLeader and
//     change no data.
//   - Calls to a stopped member return kv.ErrClosed.
//
// Package concordtest is not a deterministic simulator: the Go scheduler determines the order
// of events, messages are not reordered, duplicated or damaged, and clocks do not
// drift. Do not use the package for benchmarks, because disk and network have no latency.
package concordtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/kv"
)

// Cluster is a cluster of members in this process. The members are numbered from 0, and
// their names are n1, n2 and so on. If a method waits for more than one minute, it ends
// the test and prints the state of all members.
//
// The method Node is safe for concurrent use. Call all other methods only from the
// goroutine of the test, because they can end the test.
type Cluster struct {
	t         testing.TB
	opts      []concord.Option
	net       *memnet.Network
	startTime time.Time

	mu      sync.Mutex // guards members and their fields
	members []*member
}

// The heartbeat interval and the election timeout of the members. They are shorter than the
// defaults of package concord, but long enough for a busy machine with the race detector.
const (
	heartbeat = 20 * time.Millisecond
	election  = 500 * time.Millisecond
)

// Methods that wait for a cluster state check it every pollInterval, and fail after waitTimeout.
const (
	waitTimeout  = time.Minute
	pollInterval = 2 * time.Millisecond
)

// Start creates a cluster of n members and returns when all of them serve requests.
// opts apply to all members, see [concord.Open]. They must not set names, addresses or
// peers. By default, the heartbeat interval is 20 ms and the election timeout 500 ms.
// Members log to the output of the test. The cluster ends with the test. The test fails
// if a member stopped because of an error.
func Start(t testing.TB, n int, opts ...concord.Option) *Cluster {
	t.Helper()
	if n < 1 {
		t.Fatalf("concordtest: invalid cluster size %d: must be at least 1", n)
	}
	c := &Cluster{t: t, opts: opts, net: memnet.New(), startTime: time.Now()}
	t.Cleanup(c.shutDown)
	for range n {
		c.newMember()
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	errs := make([]error, n)
	var group sync.WaitGroup
	for i, m := range c.members {
		m.empty = false // the member bootstraps the cluster and does not join it
		group.Go(func() { errs[i] = c.open(ctx, m) })
	}
	group.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatalf("concordtest: form a cluster of %d members: %v", n, err)
	}
	c.WaitReady()
	return c
}

// newMember adds a stopped member and returns its number.
func (c *Cluster) newMember() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := len(c.members)
	name := fmt.Sprintf("n%d", i+1)
	c.members = append(c.members, &member{name: name, addr: name + ":2380", disk: newDisk(), empty: true})
	return i
}

func (c *Cluster) member(i int) *member {
	c.t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	if i < 0 || i >= len(c.members) {
		c.t.Fatalf("concordtest: no member %d: the cluster has %d members, numbered from 0", i, len(c.members))
	}
	return c.members[i]
}

// Node returns member i. After [Cluster.Kill], calls of this Node return kv.ErrClosed.
// [Cluster.Restart] replaces the Node by a new one.
func (c *Cluster) Node(i int) *concord.Node {
	c.t.Helper()
	node, _ := c.nodeOf(c.member(i))
	return node
}

// nodeOf returns the Node that the last start of member m created, and whether m is running.
func (c *Cluster) nodeOf(m *member) (*concord.Node, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return m.node, m.running
}

func (c *Cluster) running() map[int]*concord.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	nodes := map[int]*concord.Node{}
	for i, m := range c.members {
		if m.running {
			nodes[i] = m.node
		}
	}
	return nodes
}

// Leader waits until a leader has a connection to a majority, and returns its number.
// It never returns a partitioned member that has not yet noticed the loss of its
// leadership.
func (c *Cluster) Leader() int {
	c.t.Helper()
	leader := -1
	c.waitFor("a leader", func(ctx context.Context) (err error) {
		leader, err = c.leader(ctx)
		return err
	})
	return leader
}

// leaderProbeTimeout limits how long a member may take to confirm that it is the leader.
const leaderProbeTimeout = 100 * time.Millisecond

func (c *Cluster) leader(ctx context.Context) (int, error) {
	nodes := c.running()
	terms := map[int]kv.Term{}
	var claims []int
	for i, node := range nodes {
		if s := node.Status(); s.Leader == s.Member {
			claims, terms[i] = append(claims, i), s.Term
		}
	}
	// Sort the members that claim to be the leader, highest term first. They came from a map, in
	// random order.
	slices.SortFunc(claims, func(a, b int) int { return cmp.Compare(terms[b], terms[a]) })
	for _, i := range claims {
		ctx, cancel := context.WithTimeout(ctx, leaderProbeTimeout)
		err := nodes[i].Ready(ctx)
		cancel()
		if s := nodes[i].Status(); err == nil && s.Leader == s.Member && s.Term == terms[i] {
			return i, nil
		}
	}
	return 0, errNoLeader
}

var (
	errNoLeader  = errors.New("no leader is connected to a majority of the voters")
	errNoVote    = errors.New("the member lost its data and has not become a voter again")
	errNoVersion = errors.New("the member has not yet written its version to the member list")
	errStopped   = errors.New("the member is not running")
	errChanging  = errors.New("a membership change is in progress")
)

// WaitReady waits until the given members serve requests. Without arguments, it waits for all
// running members. A member is ready when:
//   - it can reach a majority, and has caught up with the leader;
//   - its version appears in the member list;
//   - it is a voter again, if it had lost its data.
func (c *Cluster) WaitReady(members ...int) {
	c.t.Helper()
	if len(members) == 0 {
		for i := range c.running() {
			members = append(members, i)
		}
		slices.Sort(members)
	}
	serve := func() {
		c.t.Helper()
		for _, i := range members {
			m := c.member(i)
			c.waitFor(m.name+" to serve requests", func(ctx context.Context) error {
				node, runs := c.nodeOf(m)
				if !runs {
					return errStopped
				}
				return ready(ctx, node)
			})
		}
	}
	serve()
	c.waitFor("membership changes to finish", func(ctx context.Context) error {
		i, err := c.leader(ctx)
		if err == nil && !c.member(i).env.Member.Settled(ctx) {
			err = errChanging
		}
		return err
	})
	serve() // until all members have applied the last change
}

func ready(ctx context.Context, node *concord.Node) error {
	if err := node.Ready(ctx); err != nil {
		return err
	}
	all, err := node.Members(ctx)
	if err != nil {
		return err
	}
	for _, m := range all {
		if m.Name == node.Name() && !m.Learner && m.ID != node.Status().Member {
			return errNoVote
		}
		if m.ID == node.Status().Member && m.Version == "" {
			return errNoVersion
		}
	}
	return nil
}

func (c *Cluster) waitFor(what string, check func(context.Context) error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	for {
		err := check(ctx)
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
			c.t.Fatalf("concordtest: waited %v for %s: %v\n%s", waitTimeout, what, err, c.describe())
		case <-time.After(pollInterval):
		}
	}
}

func (c *Cluster) describe() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all strings.Builder
	for i, m := range c.members {
		fmt.Fprintf(&all, "  member %d (%s): ", i, m.name)
		switch {
		case !m.running:
			all.WriteString("not running")
		case m.node.Err() != nil:
			fmt.Fprintf(&all, "stopped: %v", m.node.Err())
		default:
			s := m.node.Status()
			fmt.Fprintf(&all, "%v in term %d, leader %v, applied index %d of %d", s.Role, s.Term, s.Leader, s.Applied, s.Committed)
		}
		fmt.Fprintf(&all, "%s\n", c.net.Describe(m.addr))
	}
	return all.String()
}
