package concordtest

import (
	"context"
	"time"
)

// Partition divides the network into groups of members that cannot reach each other.
// Members that are in no argument form another group. This partitions the leader from
// all other members:
//
//	c.Partition([]int{c.Leader()})
//
// This divides five members into two groups:
//
//	c.Partition([]int{0, 1}, []int{2, 3, 4})
//
// Between groups no data arrives, but connections remain open, as after the failure of
// a switch. Each call replaces the previous partition. The test itself can always call
// all members.
func (c *Cluster) Partition(groups ...[]int) {
	c.t.Helper()
	sides := map[string]int{}
	for side, members := range groups {
		for _, i := range members {
			m := c.member(i)
			if sides[m.addr] != 0 {
				c.t.Fatalf("concordtest: member %d is in two groups of a partition", i)
			}
			sides[m.addr] = side + 1
		}
	}
	c.net.Partition(sides)
}

// Heal ends the partition. Data that was sent during the partition then arrives.
func (c *Cluster) Heal() { c.net.Partition(nil) }

// Kill ends member i like kill -9 and a power failure at the same time. The member does
// not transfer leadership, and its disk loses some or all of the data that was not
// synced. Its connections close, which the other members notice immediately, unless a
// partition separates them. Kill has no effect if the member is not running.
func (c *Cluster) Kill(i int) {
	c.t.Helper()
	m := c.member(i)
	if !c.markStopped(m) {
		return
	}
	m.log.stopped.Store(true)
	m.disk.removed.Store(true)
	c.net.Stop(m.addr)
	_ = m.env.Member.Kill() // its disk returns errors now
	m.disk.crash()
}

// Wipe deletes the data of member i. If the member is running, Wipe kills it first.
func (c *Cluster) Wipe(i int) {
	c.t.Helper()
	m := c.member(i)
	c.Kill(i)
	m.disk, m.empty = newDisk(), true
}

// Restart starts member i with the data on its disk. If the member is running, Restart
// closes it first, as in a planned restart. Restart does not wait until the member is
// ready, which needs a majority; see [Cluster.WaitReady].
//
// After [Cluster.Wipe], the member joins as a new member with its old name. Restart
// then waits until a majority of the other members has added it. The autopilot replaces
// the old member by the new one.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	m := c.member(i)
	if c.markStopped(m) {
		if err := m.node.Close(); err != nil {
			c.t.Fatalf("concordtest: close %s: %v", m.name, err)
		}
	}
	c.start(m)
}

// Add starts a new member, waits until it has joined as a learner, and returns its index. The
// autopilot promotes the learner if the cluster has fewer voters than concord.Settings.Voters.
func (c *Cluster) Add() int {
	c.t.Helper()
	i := c.newMember()
	c.start(c.member(i))
	return i
}

func (c *Cluster) start(m *member) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if err := c.open(ctx, m); err != nil {
		c.t.Fatalf("concordtest: start %s: %v\n%s", m.name, err, c.describe())
	}
}

// Advance advances cluster time by d, rounded up to milliseconds. It returns when all
// leases and keys that expire until then have expired for strong reads. No lease is
// renewed and no election takes place during the added time. Advance needs a leader
// with a majority. Later leaders continue from the new cluster time.
//
// Advance does not affect contexts, timers and the timeouts of the autopilot, which use
// the clock of the process.
func (c *Cluster) Advance(d time.Duration) {
	c.t.Helper()
	if d < 0 {
		c.t.Fatalf("concordtest: invalid duration %v: cluster time cannot decrease", d)
	}
	until := int64(-1)
	c.waitFor("cluster time to advance by "+d.String(), func(ctx context.Context) error {
		i, err := c.leader(ctx)
		if err != nil {
			return err
		}
		leader := c.member(i).env.Member
		if until < 0 {
			now, leads := leader.ClusterTime()
			if !leads {
				return errNoLeader
			}
			until = now + (d + time.Millisecond - 1).Milliseconds()
		}
		return leader.AdvanceTo(ctx, until)
	})
}
