package replica

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/internal/storage/wal"
	"github.com/concord-kv/concord/test/harness/fakereplica"
	"github.com/concord-kv/concord/test/harness/need"
)

// After a fatal error, Run returns it, and all calls fail.
func TestFatalErrors(t *testing.T) {
	t.Parallel()
	diskError := errors.New("fsync: input/output error")
	for name, test := range map[string]struct {
		cause func(n *testNode)
		want  string
	}{
		"log write fails": {
			func(n *testNode) { n.log.(*fakereplica.Log).SetBeforeAppend(func() error { return diskError }) }, diskError.Error(),
		},
		"machine panics": {func(n *testNode) { n.machine.(*fakereplica.Machine).PanicOn("fatal") }, "unknown command"},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := startCluster(t, 1, Options{})
				n := c.nodes[1]
				c.propose(n, "before")
				test.cause(n)
				if _, err := n.Propose(context.Background(), []byte("fatal")); !errors.Is(err, ErrOutcomeUnknown) {
					t.Errorf("propose: error is %v, want %v", err, ErrOutcomeUnknown)
				}
				if err := n.stop(); err == nil || !strings.Contains(err.Error(), test.want) {
					t.Errorf("Run: error is %v, want %q", err, test.want)
				}
				_, proposeErr := n.Propose(context.Background(), []byte("after"))
				_, snapshotErr := n.Snapshot(context.Background())
				for call, err := range map[string]error{
					"Propose": proposeErr, "Snapshot": snapshotErr,
					"ReadIndex": n.ReadIndex(context.Background()), "WaitApplied": n.WaitApplied(context.Background(), 1000),
				} {
					if !errors.Is(err, ErrClosed) || errors.Is(err, ErrOutcomeUnknown) {
						t.Errorf("%s after the end of Run: error is %v, want %v", call, err, ErrClosed)
					}
				}
			})
		})
	}
}

func TestDiskFull(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := startCluster(t, 1, Options{})
		defer c.stop()
		n := c.nodes[1]
		c.propose(n, "before")
		freeAt := time.Now().Add(5 * time.Second)
		n.log.(*fakereplica.Log).SetBeforeAppend(func() error {
			if time.Now().Before(freeAt) {
				return fmt.Errorf("append: %w", wal.ErrNoSpace)
			}
			return nil
		})
		c.propose(n, "during")
		c.checkCommands([]string{"before", "during"})
	})
}

// A leader with a stalled disk steps down, unless the other disks are no better.
func TestDiskStalls(t *testing.T) {
	t.Parallel()
	for _, all := range []bool{false, true} {
		t.Run(fmt.Sprint("all disks=", all), func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := startCluster(t, 3, Options{ReadLease: true})
				defer c.stop()
				leader := c.leader()
				c.propose(leader, "before")
				unblock := make(chan struct{})
				for _, n := range c.nodes {
					if n == leader || all {
						n.log.(*fakereplica.Log).SetBeforeAppend(func() error { <-unblock; return nil })
					}
				}
				term := leader.Status().Term
				done := make(chan struct{})
				go func() { defer close(done); c.propose(leader, "during") }()
				time.Sleep(5 * time.Second)
				if leader.LeaderRead() {
					t.Error("LeaderRead is true with a stalled disk")
				}
				if l := leader.Leadership(); l != (Leadership{}) {
					t.Errorf("Leadership is %+v with a stalled disk, want the zero value", l)
				}
				if s := leader.Status(); !s.DiskStalled || (s.Term == term) != all || (s.Role == Leader) != all {
					t.Errorf("DiskStalled is %v and the term is %d, want true and, unless all disks stall, a term after %d", s.DiskStalled, s.Term, term)
				}
				if !all {
					c.propose(c.after(leader), "new leader")
				}
				close(unblock)
				<-done
				c.checkCommands([]string{"before", "during"})
			})
		})
	}
}

// slowWhileLeading makes writes slow while n is the leader.
func slowWhileLeading(n *testNode, d time.Duration) func() error {
	return func() error {
		if n.Status().Role == Leader {
			time.Sleep(d)
		}
		return nil
	}
}

// everyThird makes every third write slow.
func everyThird(d time.Duration) func() error {
	i := 0
	return func() error {
		i++
		if i%3 == 0 {
			time.Sleep(d)
		}
		return nil
	}
}

// Leadership leaves a member whose disk is much slower than another one. It must not
// move back and forth.
func TestSlowDisk(t *testing.T) {
	need.Long(t)
	t.Parallel()
	const slow = 300 * time.Millisecond
	delays := func(d ...time.Duration) func(int, *testNode) {
		return func(i int, n *testNode) { n.setDiskDelay(d[i]) }
	}
	for name, test := range map[string]struct {
		setDisk            func(i int, n *testNode) // i is 0 for the first leader
		minMoves, maxMoves int                      // of leadership, within a minute
	}{
		"leader is slow":                {delays(slow, 0, 0), 1, 1},
		"leader and follower slow":      {delays(slow, slow, 0), 1, 1},
		"all are slow":                  {delays(slow, slow, slow), 0, 0},
		"all take 20ms":                 {delays(20*time.Millisecond, 20*time.Millisecond, 20*time.Millisecond), 0, 0},
		"followers are 4 times as fast": {delays(slow, slow/4, slow/4), 0, 0},
		"every third write is slow":     {func(_ int, n *testNode) { n.log.(*fakereplica.Log).SetBeforeAppend(everyThird(slow)) }, 0, 0},
		"each leader is slow": {
			func(_ int, n *testNode) { n.log.(*fakereplica.Log).SetBeforeAppend(slowWhileLeading(n, slow)) }, 1, 6,
		},
	} {
		t.Run(name, func(t *testing.T) {
			virtualTime(t, func(t *testing.T) {
				c := startCluster(t, 3, Options{})
				defer c.stop()
				leader := c.leader()
				c.propose(leader, "before")
				time.Sleep(15 * time.Second) // longer than FirstPause
				for i, n := 0, leader; i < 3; i, n = i+1, c.after(n) {
					test.setDisk(i, n)
				}
				stop := c.startLoad(2)
				moves, last := 0, leader.id
				for range 60 * 100 {
					time.Sleep(10 * time.Millisecond)
					c.net.each(0, func(n *testNode) {
						if n.Status().Role == Leader && n.id != last {
							moves, last = moves+1, n.id
						}
					})
				}
				_, acknowledged := stop()
				for _, n := range c.nodes { // wait for the proposals whose callers have returned
					c.propose(n, fmt.Sprint("end ", n.id))
				}
				c.checkCommands(append(acknowledged, "before"))
				if moves < test.minMoves || moves > test.maxMoves {
					t.Errorf("leadership moved %d times, want %d to %d", moves, test.minMoves, test.maxMoves)
				}
			})
		})
	}
}

// TestRestartsWithWAL uses the real log, with small segments.
func TestRestartsWithWAL(t *testing.T) {
	virtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, Options{SnapshotBytes: 16 << 10, CatchUpBytes: 1 << 10, CacheBytes: 1 << 10})
		logs := map[uint64]*wal.Log{}
		defer func() {
			c.stop()
			for _, l := range logs {
				if err := l.Close(); err != nil {
					t.Error(err)
				}
			}
		}()
		dir := t.TempDir()
		openLog := func(n *testNode) {
			log, err := wal.Open(vfs.OS(), filepath.Join(dir, fmt.Sprint(n.id)), wal.Options{SegmentSize: 64 << 10})
			if err != nil {
				t.Fatal(err)
			}
			n.log, logs[n.id] = log, log
		}
		for id := uint64(1); id <= 3; id++ {
			n := c.add(id)
			openLog(n)
			writeBootstrapState(t, n.log, n.snaps, []uint64{1, 2, 3})
		}
		for _, n := range c.nodes {
			n.start(t)
		}
		c.leader()
		var commands []string
		for round := range 3 {
			var wg sync.WaitGroup
			for i := range 600 {
				cmd := fmt.Sprint(round, "-", i, strings.Repeat("x", 100))
				commands = append(commands, cmd)
				wg.Go(func() { c.propose(c.nodes[uint64(i%3+1)], cmd) })
			}
			wg.Wait()
			for _, n := range c.nodes {
				if err := errors.Join(n.stop(), logs[n.id].Close()); err != nil {
					t.Fatal(err)
				}
				openLog(n)
				n.restart(t)
			}
		}
		c.checkCommands(commands)
		for _, n := range c.nodes {
			// While a member writes a snapshot, it has only one.
			c.waitFor(fmt.Sprint("two snapshots on member ", n.id), func() bool { return len(n.snaps.List()) == 2 })
		}
	})
}

func TestObserver(t *testing.T) {
	t.Parallel()
	var states, writes, applies atomic.Int64
	n := newTestCluster(t, Options{}).add(1)
	writeBootstrapState(t, n.log, n.snaps, []uint64{1})
	r, err := New(Config{ID: 1, Cluster: 7, Machine: n.machine, Log: n.log, Snapshots: n.snaps, Observer: Observer{
		StateChanged:   func(State) { states.Add(1) },
		LogWritten:     func(int, time.Duration) { writes.Add(1) },
		EntriesApplied: func(int, time.Duration) { applies.Add(1) },
	}})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	if _, err := r.Propose(context.Background(), []byte("x")); err != nil {
		t.Fatal(err)
	}
	cancel()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	for name, calls := range map[string]*atomic.Int64{"StateChanged": &states, "LogWritten": &writes, "EntriesApplied": &applies} {
		if calls.Load() == 0 {
			t.Errorf("%s was not called", name)
		}
	}
	if err := r.Run(context.Background()); err == nil {
		t.Error("a second call of Run returned no error")
	}
}

func TestInvalidConfig(t *testing.T) {
	t.Parallel()
	n := newTestCluster(t, Options{}).add(1)
	writeBootstrapState(t, n.log, n.snaps, []uint64{1})
	for name, cfg := range map[string]Config{
		"no ID":                    {},
		"short election timeout":   {ID: 1, Options: Options{HeartbeatInterval: time.Second, ElectionTimeout: time.Second}},
		"negative limit":           {ID: 1, Options: Options{MaxPending: -1}},
		"in flight < message size": {ID: 1, Options: Options{MaxInflightBytes: 1}},
		"tick > heartbeat":         {ID: 1, Options: Options{TickInterval: time.Second}},
		"no snapshot for the log":  {ID: 1, Snapshots: fakereplica.NewSnapshots()},
	} {
		cfg.Machine, cfg.Log = n.machine, n.log
		if cfg.Snapshots == nil {
			cfg.Snapshots = n.snaps
		}
		if _, err := New(cfg); err == nil {
			t.Errorf("%s: New returned no error", name)
		}
	}
	if _, err := BootstrapSnapshot(7, nil); err == nil {
		t.Error("BootstrapSnapshot without voters returned no error")
	}
}
