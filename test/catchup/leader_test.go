package catchup

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/cluster/secret"
)

// progressLimit is the time of the guarantee "Progress".
const progressLimit = 10 * time.Second

// limitLinks limits the bytes per second from each of the first members to each of the others.
func (c *cluster) limitLinks(members []*member, first int, rate int64) {
	for _, from := range members[:first] {
		for _, to := range members[first:] {
			c.network.SetBandwidth(from.addr, to.addr, rate)
		}
	}
}

// load starts writes whose results do not matter.
type load struct {
	ctx    context.Context
	cancel context.CancelFunc
	calls  sync.WaitGroup
}

func (c *cluster) newLoad() *load {
	ctx, cancel := context.WithCancel(c.t.Context())
	return &load{ctx: ctx, cancel: cancel}
}

func (l *load) put(m *member, size int) {
	l.calls.Go(func() { _, _ = m.Put(l.ctx, "load", strings.Repeat("x", size)) })
}

// repeat starts a write at each interval, through the members in turn.
func (l *load) repeat(members []*member, size int, interval time.Duration) {
	l.calls.Go(func() {
		for i := 0; l.ctx.Err() == nil; i++ {
			l.put(members[i%len(members)], size)
			time.Sleep(interval)
		}
	})
}

func (l *load) stop() {
	l.cancel()
	l.calls.Wait()
}

func (c *cluster) checkProgress(m *member) {
	c.t.Helper()
	c.waitFor("a write through "+m.name, progressLimit, func(ctx context.Context) error {
		_, err := m.Put(ctx, "small", "x")
		return err
	})
}

// The links from the leader and its neighbour to the other three become slow, and a client writes
// a large value. The neighbour keeps acknowledging the small writes of other clients.
func TestLeaderWithoutCommitsStepsDownUnderLoad(t *testing.T) {
	withCluster(t, 5, nil, func(t *testing.T, c *cluster, members []*member) {
		for _, from := range members {
			for _, to := range members {
				c.network.SetRoute(from.addr, to.addr, memnet.Route{Delay: 15 * time.Millisecond})
			}
		}
		leader, healthy := members[0], members[4]
		clients := c.newLoad()
		defer clients.stop()
		clients.repeat(members, 1, 237*time.Millisecond)
		time.Sleep(15 * time.Second)
		c.limitLinks(members, 2, 10<<10)
		defer c.limitLinks(members, 2, 0)
		clients.put(leader, 1<<20)
		time.Sleep(500 * time.Millisecond)
		before := healthy.Status()
		time.Sleep(7 * time.Second)
		if after := healthy.Status(); after.Term == before.Term && after.Applied == before.Applied {
			t.Error("there was neither a commit nor an election for seven election timeouts")
		}
	})
}

// TLS delivers nothing of a record of 16 KiB until all of it has arrived. On a very slow link, the
// records of a large message are seconds apart.
func TestLeaderWithoutCommitsStepsDownWithTLS(t *testing.T) {
	for _, rate := range []int64{15 << 10, 18 << 10} {
		withCluster(t, 3, []concord.Option{concord.Secret(secret.New())}, func(t *testing.T, c *cluster, members []*member) {
			leader, healthy := members[0], members[2]
			clients := c.newLoad()
			defer clients.stop()
			c.limitLinks(members, 1, rate)
			defer c.limitLinks(members, 1, 0)
			clients.put(leader, 1<<20)
			c.waitFor("another leader", progressLimit, func(context.Context) error { return checkOtherLeader(healthy, leader) })
		})
	}
}

// The parts of a large message arrive more than two election timeouts apart, as behind the queue
// of a congested router. Each of them must not excuse the leader again.
func TestLeaderWithoutCommitsStepsDownDespitePauses(t *testing.T) {
	withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
		leader := members[0]
		clients := c.newLoad()
		defer clients.stop()
		for _, follower := range members[1:] {
			follower.rate.Store(7 << 10) // 2.3 s for each part
		}
		term := leader.Status().Term
		clients.put(leader, 1<<20)
		c.waitFor("the end of the term", progressLimit, func(context.Context) error {
			if leader.Status().Term == term {
				return errors.New("the leader stays")
			}
			return nil
		})
	})
}

// A link breaks in the middle of a message, and heals. No leader was slow, so the three voters
// still have their one trial.
func TestBrokenLinkUsesNoTrial(t *testing.T) {
	withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
		clients := c.newLoad()
		defer clients.stop()
		first, follower, next := members[0], members[1], members[2]
		follower.rate.Store(10 << 20) // divides a message into large writes
		c.network.SetBandwidth(first.addr, follower.addr, 1<<20)
		clients.put(first, 1<<20)
		time.Sleep(500 * time.Millisecond)
		c.network.SetRoute(first.addr, follower.addr, memnet.Route{MaxWrite: 12000})
		time.Sleep(15 * time.Second)
		follower.rate.Store(0)
		c.network.SetRoute(first.addr, follower.addr, memnet.Route{})
		c.network.SetBandwidth(first.addr, follower.addr, 0)
		time.Sleep(30 * time.Second)

		c.moveLeader(next)
		time.Sleep(5 * time.Second)
		members = []*member{next, first, follower}
		c.limitLinks(members, 1, 30<<10)
		defer c.limitLinks(members, 1, 0)
		clients.put(next, 1<<20)
		c.waitFor("another leader", progressLimit, func(context.Context) error { return checkOtherLeader(first, next) })
	})
}

// Two of five voters share a zone with slow outgoing links. Both lead in turn.
func TestSecondLeaderInSlowZone(t *testing.T) {
	withCluster(t, 5, nil, func(t *testing.T, c *cluster, members []*member) {
		clients := c.newLoad()
		defer clients.stop()
		defer c.limitLinks(members, 2, 0)
		for _, leader := range members[:2] {
			c.limitLinks(members, 2, 0)
			time.Sleep(30 * time.Second)
			c.moveLeader(leader) // as an election or --leader-zone can
			time.Sleep(5 * time.Second)
			c.limitLinks(members, 2, 30<<10)
			clients.put(leader, 1<<20)
			time.Sleep(100 * time.Millisecond)
			began := time.Now()
			c.waitFor("another leader", progressLimit, func(context.Context) error { return checkOtherLeader(members[4], leader) })
			t.Logf("the trial of %s took %v", leader.name, time.Since(began))
		}
		c.checkProgress(members[4])
	})
}

// checkOtherLeader returns an error unless m follows a leader other than old.
func checkOtherLeader(m, old *member) error {
	if leader := m.Status().Leader; leader == 0 || leader == old.Status().Member {
		return errors.New("no other leader is known")
	}
	return nil
}

// The link between the leader and one voter fails. The third voter receives each value in several
// reads, but that does not make its link slow, so the leader must hand over to it.
func TestLeaderWithCutLinkYieldsUnderLargeWrites(t *testing.T) {
	withCluster(t, 3, nil, func(t *testing.T, c *cluster, members []*member) {
		leader, cutOff := members[0], members[1]
		clients := c.newLoad()
		defer clients.stop()
		clients.repeat(members[:1], 300<<10, time.Second)
		c.network.SetRoute(leader.addr, cutOff.addr, memnet.Route{Cut: true})
		c.network.SetRoute(cutOff.addr, leader.addr, memnet.Route{Cut: true})
		c.checkProgress(cutOff)
	})
}
