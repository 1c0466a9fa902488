package member

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/cluster/memnet"
	"github.com/concord-kv/concord/internal/member/testhooks"
	"github.com/concord-kv/concord/internal/storage/datadir"
	"github.com/concord-kv/concord/internal/storage/memberfile"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/crashpoint"
	"github.com/concord-kv/concord/test/harness/need"
)

const (
	// memDir must not exist on the real machine, because a member asks the operating system for its
	// free space.
	memDir = "/simulated-disk/data"
	// victim is the member whose disk has the faults.
	victim = 0
	// segmentSize is small, so that a start reads little.
	segmentSize = 64 << 10
)

// memCluster is a cluster with disks and a network in memory.
type memCluster struct {
	t     *testing.T
	disk  *crashpoint.Disk // of the victim
	disks []vfs.FS
	net   *memnet.Network
	log   *slog.Logger
	born  time.Time
	opts  []Option
	nodes []*Node
	// written contains the acknowledged writes.
	written map[string]string
}

func newMemCluster(t *testing.T, disk *crashpoint.Disk, size int, opts ...Option) *memCluster {
	var log bytes.Buffer
	c := &memCluster{
		t: t, disk: disk, disks: []vfs.FS{disk}, net: memnet.New(), log: slog.New(slog.NewTextHandler(&log, nil)),
		born: time.Now(), opts: opts, nodes: make([]*Node, size), written: map[string]string{},
	}
	for range size - 1 {
		c.disks = append(c.disks, new(vfs.Mem))
	}
	disk.CanExchange = true
	disk.OnCrash = func() { c.net.Stop(c.addr(victim)) }
	t.Cleanup(func() {
		for i := range c.nodes {
			c.kill(i)
		}
		if t.Failed() {
			t.Log(log.String())
		}
	})
	return c
}

func (c *memCluster) addr(i int) string { return fmt.Sprintf("n%d:1", i) }

func (c *memCluster) open(i int) (err error) {
	cfg := Config{Dir: memDir, Name: fmt.Sprint("n", i), History: true, Logger: c.log.With("member", i)}
	cfg.Hooks.SegmentSize = segmentSize
	cfg.Hooks.Heap = func() int64 { return 0 } // all members share the real heap
	cfg.Hooks.Environment = testhooks.Environment{
		Files: c.disks[i],
		Dial:  func(ctx context.Context, addr string) (net.Conn, error) { return c.net.Dial(ctx, c.addr(i), addr) },
		Now:   func() int64 { return int64(time.Since(c.born)) },
	}
	if len(c.nodes) > 1 {
		cfg.PeerAddr, cfg.PeerListener, cfg.Peers = c.addr(i), c.net.Listen(c.addr(i)), map[string]string{}
		for other := range c.nodes {
			cfg.Peers[fmt.Sprint("n", other)] = c.addr(other)
		}
	}
	for _, opt := range c.opts {
		opt(&cfg)
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	c.nodes[i], err = Open(ctx, cfg)
	return err
}

// openAll forms the cluster, and writes a key through each member.
func (c *memCluster) openAll() {
	errs := make([]error, len(c.nodes))
	var group sync.WaitGroup
	for i := range c.nodes {
		group.Go(func() { errs[i] = c.open(i) })
	}
	group.Wait()
	c.must(errors.Join(errs...))
	for i := range c.nodes {
		c.must(c.ready(i, time.Minute))
		c.must(c.put(i, fmt.Sprint("first of ", i), 1))
	}
}

func (c *memCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *memCluster) ready(i int, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	defer cancel()
	return c.nodes[i].Ready(ctx)
}

func (c *memCluster) put(i int, key string, size int) error {
	return c.putWithin(time.Second, i, key, size)
}

func (c *memCluster) putWithin(limit time.Duration, i int, key string, size int) error {
	ctx, cancel := context.WithTimeout(c.t.Context(), limit)
	defer cancel()
	value := strings.Repeat("v", size)
	if _, err := c.nodes[i].Put(ctx, key, value); err != nil {
		return fmt.Errorf("put %q: %w", key, err)
	}
	c.written[key] = value
	return nil
}

func (c *memCluster) kill(i int) {
	if c.nodes[i] != nil {
		c.net.Stop(c.addr(i))
		_ = hooks{c.nodes[i]}.Kill() // its disk may return errors
		c.nodes[i] = nil
	}
}

// lead makes a member the leader.
func (c *memCluster) lead(i int) {
	c.must(c.await(func() bool { return c.nodes[i].MoveLeader(c.t.Context(), c.nodes[i].id) == nil }))
}

// await waits for a condition. After the fault, the condition may never hold, so the time limit is
// then short.
func (c *memCluster) await(condition func() bool) error {
	const step = 50 * time.Millisecond
	for left := time.Minute; !condition(); left -= step {
		if c.disk.Injected() != nil {
			left = min(left, time.Second)
		}
		if left <= 0 {
			return errors.New("the condition does not hold in time")
		}
		time.Sleep(step)
	}
	return nil
}

// interrupt runs the steps up to the first error, and then kills the victim.
func (c *memCluster) interrupt(steps ...func() error) {
	c.t.Helper()
	var err error
	c.disk.Interrupt(func() {
		for _, step := range steps {
			if err == nil {
				err = step()
			}
		}
		c.kill(victim)
	})
	if c.disk.Injected() == nil {
		c.must(err)
	}
}

func (c *memCluster) openVictim() error {
	if err := c.open(victim); err != nil {
		return err
	}
	return c.ready(victim, 10*time.Second)
}

func (c *memCluster) closeVictim() error { return c.nodes[victim].Close() }

// checkStart starts the victim, which must have all acknowledged writes and accept another one. It
// repeats this after a power loss, because the first start can have relied on changes that the
// fault has left only in the page cache.
func (c *memCluster) checkStart() {
	c.t.Helper()
	for round := range 2 {
		c.kill(victim)
		if round > 0 {
			c.disk.LoseUnsynced()
		}
		c.must(c.open(victim))
		c.must(c.ready(victim, time.Minute))
		for key, want := range c.written {
			got, err := c.nodes[victim].Get(c.t.Context(), key, kv.Strong)
			if err != nil || string(got.Value) != want {
				c.t.Fatalf("start %d: the key %q has %d bytes, want %d: %v", round+1, key, len(got.Value), len(want), err)
			}
		}
		// After failed transfers of a snapshot, the leader pauses before it sends to this member
		// again.
		c.must(c.putWithin(time.Minute, victim, fmt.Sprint("after start ", round), 1))
	}
}

// shortenLog takes a snapshot, and removes the older snapshots and log entries.
func (c *memCluster) shortenLog(i int) error {
	n := c.nodes[i]
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Second)
	defer cancel()
	if _, err := n.replica.Snapshot(ctx); err != nil {
		return err
	}
	return n.replica.FreeDiskSpace(ctx)
}

// firstFile returns the path of the first file of the victim with an extension, in the directory of
// the same name.
func (c *memCluster) firstFile(extension string) string {
	dir := path.Join(memDir, extension)
	names, err := c.disk.ReadDir(dir)
	c.must(err)
	return path.Join(dir, names[slices.IndexFunc(names, func(name string) bool { return path.Ext(name) == "."+extension })])
}

// inFirstEntries is an offset in a segment, after the sector of the header.
const inFirstEntries = 600

func TestCrashPointsOfFirstStartAndStop(t *testing.T) {
	need.Long(t)
	t.Parallel()
	crashpoint.EachOnce(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
		c := newMemCluster(t, disk, 1)
		c.interrupt(c.openVictim, func() error { return c.put(victim, "k", 2000) }, c.closeVictim)
		c.checkStart()
	})
}

func TestCrashPointsOfRestart(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for name, end := range map[string]func(*memCluster){
		"after a clean stop": func(c *memCluster) { c.must(c.closeVictim()) },
		"after a kill":       func(c *memCluster) { c.kill(victim) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			crashpoint.EachOnce(t, 50, func(t *testing.T, disk *crashpoint.Disk) {
				c := newMemCluster(t, disk, 1)
				c.openAll()
				end(c)
				c.interrupt(c.openVictim, func() error { return c.put(victim, "k", 2000) }, c.closeVictim)
				c.checkStart()
			})
		})
	}
}

func TestCrashPointsOfNewSegmentAndSnapshot(t *testing.T) {
	need.Long(t)
	t.Parallel()
	crashpoint.EachOnce(t, 30, func(t *testing.T, disk *crashpoint.Disk) {
		c := newMemCluster(t, disk, 1)
		c.openAll()
		first := c.firstFile("wal")
		var steps []func() error
		for i := range 5 {
			steps = append(steps, func() error { return c.put(victim, fmt.Sprint("large ", i), segmentSize/2) })
		}
		c.interrupt(append(steps,
			func() error { return c.shortenLog(victim) },
			func() error { return c.await(func() bool { return !c.exists(first) }) },
			func() error { return c.put(victim, "k", 1) },
		)...)
		c.checkStart()
	})
}

// exists makes no call that could receive the fault.
func (c *memCluster) exists(file string) bool { return c.disk.Flip(file, 0, 0) == nil }

func TestCrashPointsOfReceivedSnapshot(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const leader = 1
	crashpoint.EachOnce(t, 20, func(t *testing.T, disk *crashpoint.Disk) {
		c := newMemCluster(t, disk, 3)
		c.openAll()
		c.lead(leader)
		last := c.nodes[victim].wal.LastIndex()
		c.kill(victim)
		for c.nodes[leader].wal.FirstIndex() <= last+1 {
			c.must(c.put(leader, "missed", 1))
			c.must(c.shortenLog(leader))
			time.Sleep(time.Second)
		}
		c.interrupt(c.openVictim, func() error { return c.put(victim, "k", 1) })
		c.checkStart()
		if c.nodes[victim].wal.FirstIndex() <= last+1 {
			t.Error("the member has caught up without a snapshot")
		}
	})
}

func TestCrashPointsOfReplacedEntries(t *testing.T) {
	need.Long(t)
	t.Parallel()
	crashpoint.EachOnce(t, 4, func(t *testing.T, disk *crashpoint.Disk) {
		c := newMemCluster(t, disk, 3)
		c.openAll()
		c.lead(victim)
		c.net.Partition(map[string]int{c.addr(victim): 1})
		if c.put(victim, "uncommitted", 2000) == nil {
			t.Fatal("a leader without followers has acknowledged a write")
		}
		last, term := c.nodes[victim].wal.LastIndex(), c.nodes[victim].replica.Term()
		c.must(c.await(func() bool { return c.put(1, "k", 1) == nil }))
		c.interrupt(func() error {
			c.net.Partition(nil)
			return c.await(func() bool {
				now, _ := c.nodes[victim].wal.Term(last)
				return now > term
			})
		})
		c.checkStart()
	})
}

// The member discards its data because of damage, joins again, and deletes the copy from an earlier
// discard.
func TestCrashPointsOfDiscard(t *testing.T) {
	need.Long(t)
	t.Parallel()
	crashpoint.EachOnce(t, 100, func(t *testing.T, disk *crashpoint.Disk) {
		c := newMemCluster(t, disk, 3, withHealing)
		c.openAll()
		c.lead(1)
		old := c.nodes[victim].savedMemberFile()
		c.must(c.closeVictim())
		segment := c.firstFile("wal")
		c.must(disk.Flip(segment, inFirstEntries, 1))
		const older = memDir + ".aside-7"
		c.must(disk.MkdirAll(older + "/wal"))
		c.must(disk.WriteFile(older+"/wal/1.wal", []byte("older")))
		c.must(datadir.MarkAutomatic(disk, older, old.ClusterID, old.ID, ""))
		c.interrupt(c.openVictim, func() error { return c.await(func() bool { return !c.exists(older + "/wal/1.wal") }) })
		c.checkStart()
		if c.nodes[victim].id == kv.MemberID(old.ID) {
			t.Error("the member with the damaged log has kept its ID")
		}
		aside := memDir + ".aside-1"
		if _, err := disk.ReadDir(aside); err != nil {
			aside = memDir + "/aside-1" // the fault has prevented the first choice
		}
		kept, err := memberfile.Load(disk, aside)
		if err != nil || kept.ID != old.ID || !c.exists(strings.Replace(segment, memDir, aside, 1)) {
			t.Errorf("%s lacks the old data: %+v, %v", aside, kept, err)
		}
	})
}

// An interrupted repair can leave the damage, but must not add to it.
func TestCrashPointsOfRepair(t *testing.T) {
	need.Long(t)
	t.Parallel()
	for extension, offset := range map[string]int64{"wal": inFirstEntries, "snap": 20} {
		t.Run(extension, func(t *testing.T) {
			t.Parallel()
			crashpoint.EachOnce(t, 30, func(t *testing.T, disk *crashpoint.Disk) {
				c := newMemCluster(t, disk, 1)
				c.openAll()
				file := c.firstFile(extension)
				c.must(disk.Flip(file, offset, 1))
				c.interrupt(
					func() error { return c.await(func() bool { return !c.exists(file) }) },
					func() error { return c.put(victim, "k", 1) },
				)
				if err := c.open(victim); kv.CodeOf(err) == kv.DataLoss && disk.Injected() != nil {
					c.must(disk.Flip(file, offset, 1))
				}
				c.checkStart()
			})
		})
	}
}
