package member

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/api/gate"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
	"github.com/concord-kv/concord/test/harness/poll"
)

// TestFullDisk checks that a member with a full disk rejects puts but serves reads and deletes, and
// that it accepts puts again when the disk has space. No acknowledged key is lost.
func TestFullDisk(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		files := new(vfs.Mem)
		files.Capacity = 40 << 20
		n := open(t, "/data", withFS(files))
		ctx := t.Context()
		value := make([]byte, 512<<10)
		puts := 0
		var err error
		for err == nil {
			puts++
			if puts > 200 {
				t.Fatal("the disk is not full after 200 puts")
			}
			_, err = kv.Put(ctx, n, fmt.Sprint(puts), value)
		}
		if !errors.Is(err, kv.ErrNoSpace) {
			t.Fatalf("put %d on a full disk: %v, want %v", puts, err, kv.ErrNoSpace)
		}
		for i := 1; i < puts; i++ {
			if _, err := n.Get(ctx, fmt.Sprint(i), kv.Strong); err != nil {
				t.Fatalf("get acknowledged key %d: %v", i, err)
			}
		}
		if _, err := n.Delete(ctx, "1"); err != nil {
			t.Fatalf("delete on a full disk: %v", err)
		}
		files.Resize(400 << 20)
		c := testCluster{t: t}
		c.waitFor(func() error {
			_, err := n.Put(ctx, "again", "x")
			return err
		})
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		n = open(t, "/data", withFS(files))
		for i := 2; i < puts; i++ {
			if _, err := n.Get(ctx, fmt.Sprint(i), kv.Strong); err != nil {
				t.Fatalf("get key %d after reopening: %v", i, err)
			}
		}
	})
}

func TestSmallDiskKeepsTheHistoryInsteadOfObsoleteLog(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		files := new(vfs.Mem)
		files.Capacity = 100 << 20
		n := open(t, "/data", withFS(files), withDefaultLogFiles, func(c *Config) { c.History = true })
		mustPut(t, n, "first")
		value := make([]byte, 256<<10)
		for i := range 500 {
			res, err := kv.Put(t.Context(), n, "sensor", value)
			checkErr(t, fmt.Sprint("put ", i), err, nil)
			_, err = n.Compact(t.Context(), res.Revision)
			checkErr(t, "compact", err, nil)
			time.Sleep(50 * time.Millisecond)
			if n.wal.DiskFull() {
				t.Fatalf("the disk is full after %d puts", i)
			}
		}
		page, err := n.journal.Records(t.Context(), kv.HistoryQuery{Key: []byte("first")})
		if err != nil || len(page.Records) != 1 {
			t.Errorf("got the history %+v and the error %v, want the first put", page, err)
		}
	})
}

// Each attempt would fill the disk, also for other programs.
func TestLowDiskStartsNoSnapshotThatCannotFit(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		var snapshotWrites atomic.Int64
		files := &vfs.Mem{Capacity: 400 << 20, Hook: func(op vfs.Op) error {
			if op.Kind == vfs.OpWrite && strings.Contains(op.Name, "snap") {
				snapshotWrites.Add(1)
			}
			return nil
		}}
		n := open(t, "/data", withFS(files), withDefaultLogFiles)
		for i := range 80 {
			_, err := kv.Put(t.Context(), n, fmt.Sprint(i), make([]byte, 512<<10))
			checkErr(t, "put", err, nil)
		}
		time.Sleep(time.Second)
		snapshotWrites.Store(0)
		size, free := files.Space()
		files.Resize(size - free + 30<<20)
		time.Sleep(10 * time.Second)
		if got := snapshotWrites.Load(); got > 0 {
			t.Errorf("got %d writes to snapshots of 40 MiB with 30 MiB of free space, want none", got)
		}
	})
}

// Keys with a long common prefix make the snapshot far smaller than its estimate.
func TestLowDiskTriesSnapshotBeforeItDeletesHistory(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		files := &vfs.Mem{Capacity: 200 << 20}
		n := open(t, "/data", withFS(files), withDefaultLogFiles, func(c *Config) { c.History = true })
		mustPut(t, n, "first")
		const batches, perBatch = 2500, 100
		for batch := range batches {
			var puts kv.Txn
			for i := range perBatch {
				key := fmt.Appendf(nil, "tenants/production/eu-central-1/feature-flags/new-checkout/users/%08d", batch*perBatch+i)
				puts.Success = append(puts.Success, kv.Op{Kind: kv.OpPut, Key: key, Value: []byte("true")})
			}
			_, err := n.Txn(t.Context(), puts)
			checkErr(t, "txn", err, nil)
			time.Sleep(5 * time.Millisecond)
		}
		for range 120 { // obsolete log
			res, err := kv.Put(t.Context(), n, "sensor", make([]byte, 256<<10))
			checkErr(t, "put", err, nil)
			_, err = n.Compact(t.Context(), res.Revision)
			checkErr(t, "compact", err, nil)
			time.Sleep(50 * time.Millisecond)
		}
		time.Sleep(6 * time.Second)
		files.Resize(files.Used() + 20<<20)
		time.Sleep(20 * time.Second)
		page, err := n.journal.Records(t.Context(), kv.HistoryQuery{Key: []byte("first")})
		if err != nil || len(page.Records) != 1 {
			t.Errorf("got %d records of the first key and the error %v, want one", len(page.Records), err)
		}
	})
}

// TestFollowerWithFullDisk checks that the other members accept puts while the disk of a follower
// is full, and that the follower continues when there is space.
func TestFollowerWithFullDisk(t *testing.T) {
	need.Long(t)
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3, withDefaultLogFiles)
		disks := make([]*vfs.Mem, 3)
		var group sync.WaitGroup
		for i := range c.nodes {
			disks[i] = new(vfs.Mem)
			group.Go(func() { c.start(i, withFS(disks[i])) })
		}
		group.Wait()
		follower := -1
		for i, n := range c.nodes {
			c.waitReady(i)
			if n.Status().Role != kv.LeaderRole {
				follower = i
			}
		}
		n := c.nodes[follower]
		disks[follower].Resize(1)
		value := make([]byte, 512<<10)
		for i := 0; !n.wal.DiskFull(); i++ {
			if _, err := kv.Put(t.Context(), n, fmt.Sprint(i), value); err != nil && !errors.Is(err, kv.ErrNoSpace) || i > 200 {
				t.Fatalf("put %d: %v", i, err)
			}
		}
		if _, err := n.Put(t.Context(), "full", "x"); !errors.Is(err, kv.ErrNoSpace) {
			t.Fatalf("put on a follower with a full disk: %v, want %v", err, kv.ErrNoSpace)
		}
		other := c.nodes[(follower+1)%3]
		for i := range 100 { // more than the space that the log of the follower has reserved
			if _, err := kv.Put(t.Context(), other, fmt.Sprint(i), value); err != nil {
				t.Fatalf("put %d on another member: %v", i, err)
			}
		}
		// The follower receives no changes now, so a watch must not wait in silence.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		served, end := context.WithCancelCause(ctx)
		defer gate.New(n, gate.Config{Cluster: n, NoLeader: time.Second}).RequireLeader(end)()
		var embedded error
		for _, embedded = range n.Watch(ctx, kv.WatchRequest{Key: []byte("watched"), Start: n.Status().Revision, RequireLeader: true}) {
		}
		<-served.Done()
		if !errors.Is(embedded, kv.ErrNoLeader) || !errors.Is(context.Cause(served), kv.ErrNoLeader) {
			t.Errorf("watches on the follower: %v and %v, want %v", embedded, context.Cause(served), kv.ErrNoLeader)
		}
		_, read := kv.Get(ctx, n, "0", kv.Strong)
		_, write := n.Grant(ctx, kv.Grant{TTL: time.Hour})
		if !errors.Is(read, kv.ErrNoLeader) || !errors.Is(write, kv.ErrNoLeader) {
			t.Errorf("requests on the follower: %v and %v, want %v", read, write, kv.ErrNoLeader)
		}
		disks[follower].Resize(1 << 40)
		c.waitFor(func() error {
			_, err := n.Put(t.Context(), "again", "x")
			return err
		})
	})
}

// The log of the member still has space, but can run out of it at any moment.
func TestNearlyFullDiskLowersTheTolerance(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		disk := new(vfs.Mem)
		var group sync.WaitGroup
		group.Go(func() { c.start(0, withFS(disk)) })
		group.Go(func() { c.start(1) })
		group.Go(func() { c.start(2) })
		group.Wait()
		c.waitReady(0)
		waitSurvives := func(want int) {
			t.Helper()
			c.waitFor(func() error {
				o := overviewOf(t, c.nodes[1])
				if h := o.Health(); h.Unknown || h.Survives != want {
					return fmt.Errorf("got the status %q, want one that survives %d failures", h.Summary, want)
				}
				return nil
			})
		}
		waitSurvives(1)
		disk.Resize(disk.Used() + 8<<20)
		waitSurvives(0)
		if _, err := c.nodes[0].Put(t.Context(), "k", "v"); err != nil {
			t.Errorf("put while the log has space: %v", err)
		}
		disk.Resize(0)
		waitSurvives(1)
	})
}

// slowDisk is a disk whose syncs can be delayed or blocked.
type slowDisk struct {
	vfs.Mem
	delay   atomic.Int64  // of each sync, in nanoseconds
	blocked atomic.Bool   // syncs wait until unblock is closed
	unblock chan struct{} // closed by the test
}

func (d *slowDisk) sync(op vfs.Op) error {
	switch {
	case op.Kind != vfs.OpSync:
	case d.blocked.Load():
		<-d.unblock
	case d.delay.Load() > 0:
		time.Sleep(time.Duration(d.delay.Load()))
	}
	return nil
}

// TestLeaderWithSlowDisk checks that another member becomes the leader if the disk of the leader
// blocks, or is much slower than the other disks. Clients write to all members during the test.
func TestLeaderWithSlowDisk(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, slowDown := range map[string]func(*slowDisk){
		"slow":    func(d *slowDisk) { d.delay.Store(int64(150 * time.Millisecond)) },
		"blocked": func(d *slowDisk) { d.blocked.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				testSlowDisk(t, slowDown)
			})
		})
	}
}

func testSlowDisk(t *testing.T, slowDown func(*slowDisk)) {
	c := newTestCluster(t, 3, fastElections())
	unblock := make(chan struct{})
	disks := make([]*slowDisk, 3)
	var group sync.WaitGroup
	for i := range c.nodes {
		disks[i] = &slowDisk{unblock: unblock}
		disks[i].Hook = disks[i].sync
		group.Go(func() { c.start(i, withFS(disks[i])) })
	}
	group.Wait()
	for i := range c.nodes {
		c.waitReady(i)
	}
	defer close(unblock)
	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer cancel()
	for i, n := range c.nodes {
		writers.Go(func() {
			for k := 0; ctx.Err() == nil; k++ {
				_, _ = n.Put(ctx, fmt.Sprint("k", i), fmt.Sprint(k)) // can fail while the leader changes
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	leader := -1
	newLeader := func() error {
		for i, n := range c.nodes {
			if n.Status().Role == kv.LeaderRole && n.replica.Leadership().Term != 0 && i != leader {
				leader = i
				return nil
			}
		}
		return fmt.Errorf("no other leader than member %d", leader)
	}
	c.waitFor(newLeader)
	slowDown(disks[leader])
	c.waitFor(newLeader)
	if _, err := c.nodes[leader].Put(t.Context(), "after", "1"); err != nil {
		t.Fatal(err)
	}
}

func TestLackOfDescriptorsIsNoFullDisk(t *testing.T) {
	t.Parallel()
	var exhausted atomic.Bool
	files := &vfs.Mem{Hook: func(op vfs.Op) error {
		if exhausted.Load() && op.Kind == vfs.OpOpen {
			return syscall.EMFILE
		}
		return nil
	}}
	n := open(t, "/data", withFS(files))
	exhausted.Store(true)
	defer exhausted.Store(false)
	var err error
	for i := 0; i < 200 && err == nil; i++ {
		_, err = kv.Put(t.Context(), n, "k", make([]byte, 512<<10))
	}
	if errors.Is(err, kv.ErrNoSpace) || !strings.Contains(fmt.Sprint(err), "too many open files") {
		t.Errorf("put: %v", err)
	}
}

// DNS marks the responses of a member without a leader as stale.
func TestBlockedFollowerHasNoLeaderForDNS(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		const leader, follower = 0, 1
		c := newTestCluster(t, 3)
		c.openAll()
		c.close(follower)
		disk := &stallingDisk{FS: vfs.OS(), resume: make(chan struct{})}
		c.open(follower, withFS(disk))
		defer close(disk.resume)
		c.lead(leader)
		host := RegistryHost{Node: c.nodes[follower]}
		poll.Until(t, "the follower has a leader", host.HasLeader)

		disk.stalled.Store(true)
		c.put(leader, "k")
		poll.Until(t, "the follower is blocked", func() bool { return host.Status().Blocked })
		if host.HasLeader() {
			t.Error("a blocked follower counts as current")
		}
	})
}
