package member

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/member/memlimit"
	"github.com/concord-kv/concord/internal/replica"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

// memoryCluster runs in virtual time. Each member has the smallest memory limit.
type memoryCluster struct {
	*testCluster
	disks []vfs.Mem
	heaps []atomic.Int64 // the memory that each member uses in addition to its state
}

const (
	// smallHeap leaves a member 24 MiB for its state. smallState is an upper bound of that state,
	// with the writes in flight.
	smallHeap, smallState = 32 << 20, 28 << 20
	fillValue             = 256 << 10
)

func inMemoryCluster(t *testing.T, size int, test func(*testing.T, *memoryCluster)) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := &memoryCluster{testCluster: newTestCluster(t, size), disks: make([]vfs.Mem, size), heaps: make([]atomic.Int64, size)}
		c.dirs = slices.Repeat([]string{"data"}, size)
		var group sync.WaitGroup
		for i := range size {
			group.Go(func() { c.run(i) })
		}
		group.Wait()
		for i := range size {
			c.waitReady(i)
		}
		c.lead(0)
		time.Sleep(3 * time.Second) // the members exchange their reports
		test(t, c)
	})
}

func (c *memoryCluster) run(i int, more ...Option) {
	c.start(i, append(c.environment(i), more...)...)
}

func (c *memoryCluster) environment(i int) []Option {
	return []Option{
		Timing(20*time.Millisecond, 200*time.Millisecond), SnapshotEvery(4 << 20), withDefaultLogFiles,
		withFS(&c.disks[i]), MemoryLimit(memlimit.Min), withHeap(c.heaps[i].Load),
	}
}

// fill writes through a member, more slowly than the members measure their memory. It repeats only
// what a client would.
func (c *memoryCluster) fill(through, mebibytes int) {
	c.t.Helper()
	value := make([]byte, fillValue)
	for i := range mebibytes << 20 / fillValue {
		c.waitFor(func() error {
			_, err := kv.Put(c.t.Context(), c.nodes[through], fmt.Sprintf("fill/%03d", i), value)
			if err != nil && kv.CodeOf(err) != kv.Unavailable {
				c.t.Fatalf("put %d: %v", i, err)
			}
			return err
		})
		time.Sleep(10 * time.Millisecond)
	}
}

func (c *memoryCluster) deleteAll(through int) {
	c.t.Helper()
	c.waitFor(func() error {
		_, err := kv.DeleteRange(c.t.Context(), c.nodes[through], kv.Op{Key: []byte("fill/"), End: []byte("fill0")})
		return err
	})
}

func (c *memoryCluster) waitPut(through int, want error) {
	c.t.Helper()
	c.waitFor(func() error {
		if _, err := c.nodes[through].Put(c.t.Context(), "a", "b"); !errors.Is(err, want) {
			return fmt.Errorf("put through %s: %v, want %v", c.name(through), err, want)
		}
		return nil
	})
}

func (c *memoryCluster) waitSummary(want string) {
	c.t.Helper()
	c.waitFor(func() error {
		o := overviewOf(c.t, c.nodes[0])
		if got := o.Health().Summary; got != want {
			return fmt.Errorf("summary %q, want %q", got, want)
		}
		return nil
	})
}

// watchSize fails the test if the state of a member ever exceeds smallState.
func (c *memoryCluster) watchSize(i int) {
	n, done := c.nodes[i], make(chan struct{})
	c.t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for ; c.t.Context().Err() == nil; time.Sleep(5 * time.Millisecond) {
			if size := n.machine.MemoryBytes(); size > smallState {
				c.t.Errorf("the state of %s has %d bytes, want at most %d", c.name(i), size, smallState)
				return
			}
		}
	}()
}

// checkReturned waits until member i serves the same data as member 0.
func (c *memoryCluster) checkReturned(i int) {
	c.t.Helper()
	c.waitPut(i, nil)
	_, err := c.nodes[i].Get(c.t.Context(), "fill/000", kv.Strong)
	checkErr(c.t, "get a deleted key", err, kv.ErrKeyNotFound)
	c.waitFor(func() error {
		index, hash := c.nodes[i].machine.Hash()
		if wantIndex, want := c.nodes[0].machine.Hash(); index != wantIndex || hash != want {
			return fmt.Errorf("hash %x at %d, want %x at %d", hash, index, want, wantIndex)
		}
		return nil
	})
}

func TestFullVoterHasNoVeto(t *testing.T) {
	t.Parallel()
	for name, leader := range map[string]int{"follower": 0, "leader": 2} {
		t.Run(name, func(t *testing.T) {
			inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
				c.lead(leader)
				c.heaps[2].Store(smallHeap)
				c.watchSize(2)
				c.fill(0, 32)
				c.waitSummary("2 of 3 voters, survives 0 failures: n3 has reached its memory limit")
				o := overviewOf(t, c.nodes[0])
				if f := o.Findings(); len(f) != 1 || f[0].Kind != "memory" || !strings.Contains(f[0].Problem, "does not work") {
					t.Errorf("findings %v, want one that n3 does not work", f)
				}
				if s := c.nodes[2].Status(); s.Logged > s.Applied+20 {
					t.Errorf("the log of n3 ends at %d, long after its applied index %d", s.Logged, s.Applied)
				}
				_, err := c.nodes[2].Get(t.Context(), "fill/127", kv.Strong)
				checkErr(t, "get from the full member", err, kv.ErrNoLeader)
				_, err = c.nodes[2].Put(t.Context(), "a", "b")
				checkErr(t, "put through the full member", err, kv.ErrNoLeader)

				c.deleteAll(0)
				c.checkReturned(2)
				c.waitSummary("3 of 3 voters, survives 1 failure")
			})
		})
	}
}

func TestSpareReplacesFullVoter(t *testing.T) {
	inMemoryCluster(t, 4, func(t *testing.T, c *memoryCluster) {
		c.waitFor(func() error {
			return c.nodes[0].ChangeAutopilot(t.Context(), func(a *kv.Autopilot) { a.Voters, a.DeadAfter = 3, 2*time.Second })
		})
		c.waitSummary("3 of 3 voters, survives 1 failure")
		full := 1 + slices.IndexFunc(c.nodes[1:], func(n *Node) bool { return n.Status().Role != kv.LearnerRole })
		c.heaps[full].Store(smallHeap)
		c.watchSize(full)
		c.fill(0, 24)
		c.waitFor(func() error {
			if !slices.Contains(c.nodes[0].replica.Status().Learners, uint64(c.nodes[full].id)) {
				return errors.New("the full member is a voter")
			}
			return nil
		})
		c.waitSummary("3 of 3 voters, survives 1 failure")
		c.deleteAll(0)
		succeeds[kv.Header](t)(c.nodes[0].Compact(t.Context(), c.nodes[0].Status().Revision))
		c.checkReturned(full)
	})
}

// A second full voter does not pause, so the data can shrink.
func TestDeletesCommitWithPausedVoter(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.heaps[2].Store(smallHeap)
		c.watchSize(2)
		c.fill(0, 32)
		c.heaps[1].Store(40 << 20)
		c.waitPut(0, kv.ErrNoMemory)
		succeeds[kv.KeyValue](t)(c.nodes[0].Get(t.Context(), "fill/127", kv.Strong))
		c.deleteAll(0)
		c.checkReturned(2)
		c.waitPut(0, nil)

		c.kill(2)
		c.run(2)
		c.checkReturned(2)
	})
}

// checkNoCommit checks that a delete fails, and that the paused member 2 stores nothing for it.
func (c *memoryCluster) checkNoCommit() {
	c.t.Helper()
	paused := c.nodes[2]
	logged, snapshots := paused.Status().Logged, len(paused.snapshots.List())
	ctx, cancel := context.WithTimeout(c.t.Context(), 5*time.Second)
	defer cancel()
	if _, err := c.nodes[0].Delete(ctx, "a"); err == nil {
		c.t.Error("a delete has succeeded with one working voter of three")
	}
	if got := paused.Status().Logged; got != logged {
		c.t.Errorf("the log of the paused member ends at %d, want %d", got, logged)
	}
	if got := len(paused.snapshots.List()); got != snapshots {
		c.t.Errorf("the paused member has %d snapshots, want %d", got, snapshots)
	}
}

// A paused voter cannot lead, so it must not get entries that the other follower lacks.
func TestPausedVoterWithLongestLogElectsNobody(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.heaps[2].Store(smallHeap)
		c.watchSize(2)
		c.fill(0, 32)
		c.kill(1)
		c.checkNoCommit()
		c.kill(0)
		c.run(1)
		c.run(0)
		c.waitPut(1, nil)
		c.deleteAll(0)
		c.checkReturned(2)
	})
}

// n5 is full and paused, and n4 uses 83 % of its limit. One more failure would stop all puts.
func TestStatusSurvivesOneButPutsStop(t *testing.T) {
	inMemoryCluster(t, 5, func(t *testing.T, c *memoryCluster) {
		c.heaps[4].Store(57 << 20)
		c.waitSummary("4 of 5 voters, survives 1 failure: n5 has reached its memory limit")
		c.heaps[3].Store(53<<20 - c.nodes[3].machine.MemoryBytes())
		c.waitSummary("4 of 5 voters, survives 0 failures: n5 has reached its memory limit")
		c.waitPut(0, nil)
		c.kill(1)
		c.waitPut(0, kv.ErrNoMemory)
		c.deleteAll(0)
	})
}

// outgrowStoppedVoter stops member 2, and leaves the leader with a snapshot that exceeds the limit
// of that member.
func (c *memoryCluster) outgrowStoppedVoter() { c.outgrowWith(func() { c.fill(0, 66) }) }

// fillSmall writes keys that need more than the smallest memory limit, although their snapshot is
// much smaller.
func (c *memoryCluster) fillSmall() {
	n := c.nodes[0]
	for key := 0; n.machine.MemoryBytes() < memlimit.Min+memlimit.Min/2; {
		var txn kv.Txn
		for range 128 {
			txn.Success = append(txn.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "fill/%03x", key)})
			key++
		}
		succeeds[kv.TxnResult](c.t)(n.Txn(c.t.Context(), txn))
	}
	if size := succeeds[replica.SnapshotMeta](c.t)(n.replica.Snapshot(c.t.Context())).Size; size > memlimit.Min {
		c.t.Fatalf("the snapshot has %d bytes, want less than the limit", size)
	}
}

func (c *memoryCluster) outgrowWith(fill func()) {
	t := c.t
	for i := range 2 {
		c.close(i)
		c.run(i, MemoryLimit(0))
		c.waitReady(i)
	}
	c.lead(0)
	c.close(2)
	fill()
	for range 2 { // the leader retains the log after its older snapshot
		c.waitPut(0, nil)
		succeeds[replica.SnapshotMeta](t)(c.nodes[0].replica.Snapshot(t.Context()))
	}
	checkErr(t, "shorten the log", c.nodes[0].replica.FreeDiskSpace(t.Context()), nil)
}

// The data has shrunk again, but the last snapshot of the leader is still too large.
func TestVoterReturnsAfterDataShrank(t *testing.T) {
	t.Parallel()
	for name, needed := range map[string]bool{"dispensable": false, "needed": true} {
		t.Run(name, func(t *testing.T) {
			inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
				c.outgrowStoppedVoter()
				c.deleteAll(0)
				succeeds[kv.Header](t)(c.nodes[0].Compact(t.Context(), c.nodes[0].Status().Revision))
				time.Sleep(3 * time.Second) // the members free and measure their memory
				if needed {
					c.kill(1)
				}
				c.run(2)
				c.watchSize(2)
				c.checkReturned(2)
			})
		})
	}
}

// The leader takes its last snapshot before it has freed the compacted data, and nobody writes
// afterwards.
func TestVoterReturnsToIdleCluster(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.outgrowStoppedVoter()
		c.deleteAll(0)
		c.waitPut(0, nil)
		leader := c.nodes[0]
		_, release := leader.machine.Snapshot() // as a running backup does
		succeeds[kv.Header](t)(leader.Compact(t.Context(), leader.Status().Revision))
		succeeds[replica.SnapshotMeta](t)(leader.replica.Snapshot(t.Context()))
		release()
		time.Sleep(3 * time.Second) // the members free and measure their memory
		c.run(2)
		c.waitFor(func() error {
			_, err := c.nodes[2].Get(t.Context(), "a", kv.Strong)
			return err
		})
	})
}

// A member that was absent while the data outgrew it stores no snapshot, also if a second voter
// fails. If its disk has such a snapshot, it does not load it at a start.
func TestPausedVoterCollectsSnapshots(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.outgrowStoppedVoter()
		c.checkLoadsNoSnapshot()
	})
}

func (c *memoryCluster) checkLoadsNoSnapshot() {
	t := c.t
	c.run(2)
	c.watchSize(2)
	c.waitSummary("2 of 3 voters, survives 0 failures: n3 has reached its memory limit")
	c.kill(1)
	c.checkNoCommit()
	c.close(2)
	c.run(2, MemoryLimit(0))
	c.waitPut(2, nil)
	c.close(2)
	_, err := openWith(t.Context(), c.dirs[2], c.options(2, c.environment(2)...)...)
	if kv.CodeOf(err) != kv.ResourceExhausted {
		t.Fatalf("start with the large snapshot: %v, want code %v", err, kv.ResourceExhausted)
	}
	c.run(2, MemoryLimit(0))
	c.waitPut(2, nil)
}

// The size of the file says little about the memory that small keys need.
func TestSnapshotOfSmallKeys(t *testing.T) {
	t.Parallel()
	t.Run("refused", func(t *testing.T) {
		inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
			c.outgrowWith(c.fillSmall)
			c.deleteAll(0)
			c.waitPut(0, nil) // a compaction keeps the deletions of its own revision
			succeeds[kv.Header](t)(c.nodes[0].Compact(t.Context(), c.nodes[0].Status().Revision))
			time.Sleep(3 * time.Second) // the members free and measure their memory
			c.run(2)
			c.watchSize(2)
			c.checkReturned(2)
		})
	})
	t.Run("stored", func(t *testing.T) {
		inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
			c.outgrowWith(c.fillSmall)
			c.checkLoadsNoSnapshot()
		})
	})
}

func TestFullVoterContinuesWithTheLog(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.heaps[2].Store(smallHeap)
		c.fill(0, 24)
		c.heaps[2].Store(0)
		c.waitPut(2, nil)
		succeeds[kv.KeyValue](t)(c.nodes[2].Get(t.Context(), "fill/095", kv.Strong))
	})
}

// Without a majority that has room, no member pauses.
func TestFullMajorityRejectsPuts(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.heaps[2].Store(memlimit.Min)
		c.waitPut(2, kv.ErrNoLeader)
		c.waitPut(0, nil)
		c.heaps[1].Store(memlimit.Min)
		for i, n := range c.nodes {
			c.waitPut(i, kv.ErrNoMemory)
			c.deleteAll(i)
			succeeds[kv.KeyValue](t)(n.Get(t.Context(), "a", kv.Strong))
		}
		c.waitSummary("3 of 3 voters, survives 1 failure")
		c.heaps[1].Store(0)
		c.waitPut(0, nil)
		c.heaps[2].Store(0)
		c.waitPut(2, nil)
		_, err := c.nodes[0].setPeerMemory(t.Context(), memoryRequest{memoryReport{Member: 12345, Full: true}})
		checkErr(t, "memory report of an unknown member", err, kv.ErrMemberNotFound)
	})
}

func TestPausedVoterSendsAllWritesElsewhere(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.heaps[2].Store(memlimit.Min)
		c.waitSummary("2 of 3 voters, survives 0 failures: n3 has reached its memory limit")
		for _, id := range []kv.LeaseID{0, 7} {
			_, err := c.nodes[2].Grant(t.Context(), kv.Grant{ID: id, TTL: time.Minute})
			checkErr(t, "grant through the paused member", err, kv.ErrNoLeader)
			succeeds[kv.LeaseResult](t)(c.nodes[0].Grant(t.Context(), kv.Grant{ID: id, TTL: time.Minute}))
		}
		checkErr(t, "upload through the paused member", c.nodes[2].beginUpload(t.Context(), 8<<20), kv.ErrNoLeader)
	})
}

// At its start, a full voter does not know yet that the others have room.
func TestRestartOfFullVoterRejectsNoPuts(t *testing.T) {
	inMemoryCluster(t, 3, func(t *testing.T, c *memoryCluster) {
		c.heaps[2].Store(memlimit.Min)
		c.waitPut(2, kv.ErrNoLeader)
		c.fill(0, 2)
		c.fill(0, 2)
		c.close(2)
		time.Sleep(2 * time.Second)
		compacted := c.nodes[0].machine.CompactRevision()
		var group sync.WaitGroup
		group.Go(func() {
			for range 300 {
				if _, err := c.nodes[0].Put(t.Context(), "a", "b"); err != nil {
					t.Errorf("put during the restart: %v", err)
					return
				}
				time.Sleep(5 * time.Millisecond)
			}
		})
		c.run(2)
		group.Wait()
		if got := c.nodes[0].machine.CompactRevision(); got != compacted {
			t.Errorf("the history was compacted to revision %d, want %d", got, compacted)
		}
	})
}
