package catchup

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
)

// A follower returns with a backlog. Clients continue to write a small share of the bandwidth of
// its link.
func TestFollowerCatchesUpOnLimitedLink(t *testing.T) {
	const backlog, valueSize = 5 << 20, 10_000
	for _, test := range []struct {
		name          string
		rate          int64 // of the link, in bytes per second
		reads, writes int   // per second
	}{
		{"100 Mbit/s with reads", 12_500_000, 1000, 40},
		{"20 Mbit/s with reads", 2_500_000, 200, 10},
		{"1 Mbit/s", 125_000, 0, 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
				leader, follower := members[0], members[2]
				c.kill(follower)
				c.fill(leader, backlog, valueSize)
				follower.rate.Store(test.rate)
				ctx, cancel := context.WithCancel(t.Context())
				var clients sync.WaitGroup
				defer clients.Wait()
				defer cancel()
				repeat := func(perSecond int, call func()) {
					clients.Go(func() {
						for perSecond > 0 && ctx.Err() == nil {
							call()
							time.Sleep(time.Second / time.Duration(perSecond))
						}
					})
				}
				var written atomic.Int64
				repeat(test.writes, func() {
					written.Add(valueSize)
					_, _ = leader.Put(ctx, "steady", string(make([]byte, valueSize)))
				})
				repeat(test.reads, func() { _, _ = leader.Get(ctx, "data/0", kv.Strong) })
				c.start(follower)
				c.waitCaughtUp(follower, leader, 3*time.Second+time.Duration(2*backlog/test.rate)*time.Second)
				c.checkReceived(follower, (backlog+written.Load())*3/2)
			})
		})
	}
}

func TestNewMemberReceivesSnapshotThatNeedsMoreThanTenMinutes(t *testing.T) {
	const size, duration = 6 << 20, 12 * time.Minute
	withCluster(t, 1, nil, func(t *testing.T, c *cluster, members []*member) {
		c.fill(members[0], size, 100_000)
		m := c.newMember()
		m.rate.Store(size / int64(duration/time.Second))
		c.start(m, concord.Rejoin())
		c.waitCaughtUp(m, members[0], duration+time.Minute)
	})
}

// The snapshot of the previous leader is as good as one of the new leader.
func TestSnapshotSurvivesChangeOfLeader(t *testing.T) {
	const size = 4 << 20
	withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
		c.fill(members[0], size, 100_000)
		m := c.newMember()
		m.rate.Store(size / 20)
		c.start(m, concord.Rejoin())
		time.Sleep(10 * time.Second)
		c.moveLeader(members[1])
		c.waitCaughtUp(m, members[1], 15*time.Second)
	})
}

func TestDamagedSnapshotIsNotSentAgain(t *testing.T) {
	const size = 2 << 20
	withCluster(t, 1, nil, func(t *testing.T, c *cluster, members []*member) {
		leader := members[0]
		c.fill(leader, size, 100_000)
		m := c.newMember()
		m.rate.Store(size / 2)
		c.start(m, concord.Rejoin())
		c.waitFor("the transfer", time.Minute, func(context.Context) error { return m.checkReceiving() })
		names, err := leader.disk.ReadDir("n1/snap")
		if err != nil {
			t.Fatal(err)
		}
		if err := leader.disk.Flip("n1/snap/"+names[len(names)-1], size*3/4, 1); err != nil {
			t.Fatal(err)
		}
		c.waitCaughtUp(m, leader, 6*time.Second) // before the next check of all files
		c.checkReceived(m, 2*size)
	})
}
