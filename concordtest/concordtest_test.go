package concordtest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/poll"
)

func put(t *testing.T, db *concord.Node, key, value string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	for {
		_, err := db.Put(ctx, key, value)
		if err == nil {
			return
		}
		// A busy machine can cause an election at any time.
		if kv.CodeOf(err) != kv.Unavailable || ctx.Err() != nil {
			t.Fatalf("put %s on %s: %v", key, db.Name(), err)
		}
	}
}

// putExpiring puts a key that expires.
func putExpiring(t *testing.T, db *concord.Node, key string, end kv.PutOption) {
	t.Helper()
	if _, err := db.Put(t.Context(), key, "x", end); err != nil {
		t.Fatal(err)
	}
}

// checkKey checks the result of a strong read on one member. If want is empty, the key
// must not exist.
func checkKey(t *testing.T, db *concord.Node, key, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	got, err := db.Get(ctx, key, kv.Strong)
	if want == "" && errors.Is(err, kv.ErrKeyNotFound) {
		return
	}
	if err != nil || string(got.Value) != want {
		t.Errorf("%s: key %s = %q, want %q (error: %v)", db.Name(), key, got.Value, want, err)
	}
}

// checkAll checks the value of a key on all running members.
func (c *Cluster) checkAll(t *testing.T, key, want string) {
	t.Helper()
	for _, node := range c.running() {
		checkKey(t, node, key, want)
	}
}

// Most tests use virtual time, so that a busy machine does not cause elections.

// TestStart starts several clusters of different sizes at the same time. Each member must
// serve reads and writes, and the clusters must not share data.
func TestStart(t *testing.T) {
	for _, n := range []int{1, 2, 3, 5, 3} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			c := Start(t, n)
			members, err := c.Node(0).Members(t.Context())
			if err != nil || slices.ContainsFunc(members, func(m kv.Member) bool { return m.Version != concord.Version }) {
				t.Errorf("got the members %+v and the error %v, want the version %s for all", members, err, concord.Version)
			}
			if l := c.Leader(); l < 0 || l >= n || c.Node(l).Status().Role != kv.LeaderRole {
				t.Errorf("Leader() = %d, which is not the leader", l)
			}
			for i := range n {
				if got, want := c.Node(i).Name(), fmt.Sprintf("n%d", i+1); got != want {
					t.Errorf("name of member %d = %s, want %s", i, got, want)
				}
				checkKey(t, c.Node(i), "key", "") // other clusters have this key
			}
			for i := range n {
				put(t, c.Node(i), fmt.Sprint(i), "x")
				c.checkAll(t, fmt.Sprint(i), "x")
			}
			put(t, c.Node(0), "key", "x")
		})
	}
}

// TestOptions checks that the options apply to all members, and that members can use TLS
// in the simulated network.
func TestOptions(t *testing.T) {
	c := Start(t, 3, concord.Limits(kv.Limits{KeyBytes: 3}), concord.Secret(concord.NewSecret()), concord.Timing(10*time.Millisecond, time.Second))
	put(t, c.Node(0), "abc", "x")
	if _, err := c.Node(1).Put(t.Context(), "abcd", "x"); kv.CodeOf(err) != kv.InvalidArgument {
		t.Error("put of a key above the limit succeeded")
	}
	if got := c.Node(2).PeerScheme(); got != "https" {
		t.Errorf("peer scheme = %s, want https", got)
	}
	c.Kill(c.Leader())
	c.checkAll(t, "abc", "x")
}

// TestKill checks that all acknowledged writes exist after three leader failures, and
// after a failure of all members at the same time.
func TestKill(t *testing.T) {
	c := Start(t, 3)
	var mu sync.Mutex
	var acked []string
	ctx, stop := context.WithCancel(t.Context())
	var group sync.WaitGroup
	for w := range 4 {
		group.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				key := fmt.Sprintf("%d/%d", w, i)
				try, cancel := context.WithTimeout(ctx, time.Second)
				if _, err := c.Node(i%3).Put(try, key, "x"); err == nil {
					mu.Lock()
					acked = append(acked, key)
					mu.Unlock()
				}
				cancel()
			}
		})
	}
	more := func() {
		t.Helper()
		mu.Lock()
		before := len(acked)
		mu.Unlock()
		poll.Until(t, "writes", func() bool { mu.Lock(); defer mu.Unlock(); return len(acked) > before+20 })
	}
	for range 3 {
		more()
		i := c.Leader()
		db := c.Node(i)
		c.Kill(i)
		c.Kill(i) // has no effect
		if _, err := db.Get(t.Context(), "x", kv.Eventual); !errors.Is(err, kv.ErrClosed) {
			t.Errorf("call of a killed member: got error %v, want kv.ErrClosed", err)
		}
		more()
		c.Restart(i)
		c.WaitReady()
	}
	more()
	for i := range 3 {
		c.Kill(i)
	}
	stop()
	group.Wait()
	for i := range 3 {
		c.Restart(i)
	}
	c.WaitReady()
	for _, key := range acked {
		checkKey(t, c.Node(c.Leader()), key, "x")
	}
	t.Logf("%d writes were acknowledged", len(acked))
}

// TestMinority checks that a partitioned leader acknowledges no writes, that the other
// members elect a new leader, and that all members have the same data afterwards.
func TestMinority(t *testing.T) { synctest.Test(t, testMinority) }

func testMinority(t *testing.T) {
	c := Start(t, 3)
	put(t, c.Node(0), "key", "before")
	old := c.Leader()
	c.Partition([]int{old})
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	_, err := c.Node(old).Put(ctx, "unknown", "x") // the member has not detected the partition yet
	cancel()
	if !errors.Is(err, kv.ErrUnavailable) {
		t.Errorf("write on the partitioned leader: got error %v, want kv.ErrUnavailable", err)
	}
	lost := ""
	poll.Until(t, "the partitioned member to return kv.ErrNoLeader", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		lost += "x"
		_, err = c.Node(old).Put(ctx, lost, "x")
		return errors.Is(err, kv.ErrNoLeader)
	})
	next := c.Leader()
	if next == old {
		t.Fatalf("Leader() = %d, which is the partitioned member", next)
	}
	put(t, c.Node(next), "key", "after")
	if got, err := c.Node(old).Get(t.Context(), "key", kv.Eventual); err != nil || string(got.Value) != "before" {
		t.Errorf("partitioned member: key = %q, want \"before\" (error: %v)", got.Value, err)
	}
	c.Heal()
	c.WaitReady()
	c.checkAll(t, "key", "after")
	c.checkAll(t, lost, "")
}

// TestGroups partitions five members in three different ways. The leader must be in the
// group with the majority.
func TestGroups(t *testing.T) { synctest.Test(t, testGroups) }

func testGroups(t *testing.T) {
	c := Start(t, 5)
	for i, groups := range [][][]int{{{0, 1}, {2, 3, 4}}, {{3, 4}}, {{1}, {4}}} {
		c.Partition(groups...)
		leader := c.Leader()
		for _, minority := range groups[0] {
			if leader == minority {
				t.Errorf("leader %d has no majority in the groups %v", leader, groups)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			if _, err := c.Node(minority).Get(ctx, "key", kv.Strong); kv.CodeOf(err) != kv.Unavailable {
				t.Errorf("strong read on member %d without a majority, groups %v: got error %v, want code Unavailable", minority, groups, err)
			}
			cancel()
		}
		c.WaitReady(leader)
		put(t, c.Node(leader), fmt.Sprint(i), "x")
	}
	c.Heal()
	c.WaitReady()
	for i := range 3 {
		c.checkAll(t, fmt.Sprint(i), "x")
	}
}

// TestAdvance checks that leases and keys expire exactly when cluster time reaches their
// expiry, and that Advance causes no election.
func TestAdvance(t *testing.T) { synctest.Test(t, testAdvance) }

func testAdvance(t *testing.T) {
	c := Start(t, 3)
	db := c.Node(1)
	lease, err := db.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	putExpiring(t, db, "lease", kv.WithLease(lease.ID))
	putExpiring(t, db, "ttl", kv.WithTTL(2*time.Hour))
	term := c.Node(c.Leader()).Status().Term
	c.Advance(50 * time.Minute)
	c.checkAll(t, "lease", "x")
	c.Advance(10 * time.Minute)
	c.checkAll(t, "lease", "")
	c.checkAll(t, "ttl", "x")
	if _, err := db.KeepAlive(t.Context(), lease.ID); !errors.Is(err, kv.ErrLeaseNotFound) {
		t.Errorf("renew an expired lease: got error %v, want kv.ErrLeaseNotFound", err)
	}
	if s := c.Node(c.Leader()).Status(); s.Term != term {
		t.Errorf("Advance changed the term from %d to %d", term, s.Term)
	}
	c.Advance(0)
	c.Advance(time.Hour)
	c.checkAll(t, "ttl", "")
}

// TestAdvanceLeaderChange checks that a new leader continues from the advanced cluster
// time, and that a renewed lease has its full TTL from the time of the renewal.
func TestAdvanceLeaderChange(t *testing.T) { synctest.Test(t, testAdvanceLeaderChange) }

func testAdvanceLeaderChange(t *testing.T) {
	c := Start(t, 3)
	db := c.Node(c.Leader())
	var leases [2]kv.LeaseResult
	for i := range leases {
		var err error
		if leases[i], err = db.Grant(t.Context(), kv.Grant{TTL: time.Hour}); err != nil {
			t.Fatal(err)
		}
		putExpiring(t, db, fmt.Sprint(i), kv.WithLease(leases[i].ID))
	}
	c.Advance(50 * time.Minute)
	if _, err := db.KeepAlive(t.Context(), leases[1].ID); err != nil {
		t.Fatal(err)
	}
	old := c.Leader()
	c.Kill(old)
	c.checkAll(t, "0", "x")
	c.Advance(10 * time.Minute)
	c.checkAll(t, "0", "")
	c.checkAll(t, "1", "x")
	c.Restart(old)
	c.Partition([]int{c.Leader()})
	c.Advance(time.Hour)
	c.Heal()
	c.WaitReady()
	c.checkAll(t, "1", "")
}

// TestWipe deletes the disks of two members, one after the other. Each member must rejoin
// with a new member ID, copy the data and become a voter.
func TestWipe(t *testing.T) { synctest.Test(t, testWipe) }

func testWipe(t *testing.T) {
	c := Start(t, 3)
	put(t, c.Node(0), "key", "x")
	for i := range 2 {
		old := c.Node(i).Status().Member
		if i == 0 {
			c.Kill(i)
		}
		c.Wipe(i)
		c.Restart(i)
		c.WaitReady()
		if got := c.Node(i).Status().Member; got == old {
			t.Errorf("member %d has its old member ID after Wipe", i)
		}
		checkKey(t, c.Node(i), "key", "x")
	}
	members, err := c.Node(2).Members(t.Context())
	if err != nil || len(members) != 3 {
		t.Fatalf("got %d members, want 3 (error: %v)", len(members), err)
	}
	c.Kill(2)
	c.checkAll(t, "key", "x")
}

// TestAdd checks that added members serve requests and become voters.
func TestAdd(t *testing.T) { synctest.Test(t, testAdd) }

func testAdd(t *testing.T) {
	c := Start(t, 1)
	put(t, c.Node(0), "key", "x")
	for want := 1; want <= 2; want++ {
		if got := c.Add(); got != want {
			t.Errorf("Add() = %d, want %d", got, want)
		}
	}
	c.WaitReady()
	c.checkAll(t, "key", "x")
	poll.Until(t, "three voters", func() bool {
		members, err := c.Node(2).Members(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		voters := 0
		for _, m := range members {
			if !m.Learner {
				voters++
			}
		}
		return voters == 3
	})
	c.WaitReady()
	c.Kill(c.Leader())
	c.checkAll(t, "key", "x")
}

// TestRestart restarts running members.
func TestRestart(t *testing.T) {
	c := Start(t, 3)
	put(t, c.Node(0), "key", "x")
	for i := range 3 {
		before := c.Node(i)
		c.Restart(i)
		c.WaitReady()
		if c.Node(i) == before || before.Err() != nil {
			t.Errorf("member %d: got the old Node, or it stopped with error %v", i, before.Err())
		}
	}
	c.checkAll(t, "key", "x")
}

// TestSingleMember checks that a single member has its data after Kill, and starts an
// empty cluster after Wipe.
func TestSingleMember(t *testing.T) {
	c := Start(t, 1)
	put(t, c.Node(0), "key", "x")
	c.Kill(0)
	c.Restart(0)
	c.WaitReady()
	c.checkAll(t, "key", "x")
	c.Wipe(0)
	c.Restart(0)
	c.WaitReady()
	c.checkAll(t, "key", "")
}

// TestVirtualTime checks that elections and TTLs use the virtual time of synctest.
func TestVirtualTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Start(t, 3, concord.Timing(100*time.Millisecond, 2*time.Second))
		putExpiring(t, c.Node(0), "key", kv.WithTTL(10*time.Second))
		began := time.Now()
		old := c.Leader()
		c.Partition([]int{old})
		if c.Leader() == old {
			t.Errorf("Leader() = %d, which is the partitioned member", old)
		}
		if took := time.Since(began); took < 2*time.Second {
			t.Errorf("new leader after %v, want at least the election timeout of 2s", took)
		}
		c.Heal()
		c.WaitReady()
		time.Sleep(10 * time.Second)
		poll.Until(t, "the key to expire", func() bool {
			_, err := c.Node(0).Get(t.Context(), "key", kv.Strong)
			return errors.Is(err, kv.ErrKeyNotFound)
		})
		c.checkAll(t, "key", "")
	})
}
