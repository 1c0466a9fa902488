package coord

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.uber.org/zap"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/compat/servers"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// patience is the time limit of one test on a busy machine.
const patience = 2 * time.Minute

// store contains the clients of one cluster.
type store struct {
	*servers.Cluster
	concord *client.Client
	etcd    *clientv3.Client
	etcdctl string
}

// onEach runs a test on etcd and on Concord with one and three members.
func onEach(t *testing.T, test func(*testing.T, context.Context, *store)) {
	etcdctl := cluster.BuildFor(t, "etcdctl", ".", cluster.EtcdctlPackage)
	for _, server := range []struct {
		name    string
		members int
	}{{"etcd", 1}, {"concord", 1}, {"concord", 3}} {
		t.Run(fmt.Sprint(server.name, server.members), func(t *testing.T) {
			c := &store{Cluster: servers.Start(t, server.name, server.members), etcdctl: etcdctl}
			var err error
			if c.concord, err = client.New(client.Config{Endpoints: c.Endpoints}); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.concord.Close() })
			if c.etcd, err = clientv3.New(clientv3.Config{Endpoints: c.Endpoints, Logger: zap.NewNop()}); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.etcd.Close() })
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			test(t, ctx, c)
		})
	}
}

// locker acquires a lock and returns the function that releases it.
type locker func(ctx context.Context, name string) (unlock func() error, err error)

func (c *store) lockers() map[string]locker {
	return map[string]locker{
		"coord": func(ctx context.Context, name string) (func() error, error) {
			l, err := coord.Acquire(ctx, c.concord, name)
			if err != nil {
				return nil, err
			}
			return func() error { return l.Release(ctx) }, nil
		},
		"concurrency": func(ctx context.Context, name string) (func() error, error) {
			s, err := concurrency.NewSession(c.etcd, concurrency.WithTTL(30))
			if err != nil {
				return nil, err
			}
			m := concurrency.NewMutex(s, name)
			return func() error { return errors.Join(m.Unlock(ctx), s.Close()) }, m.Lock(ctx)
		},
		"service": func(ctx context.Context, name string) (func() error, error) {
			locks := v3lockpb.NewLockClient(c.Conns[0])
			res, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name)})
			if err != nil {
				return nil, err
			}
			return func() error {
				_, err := locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: res.Key})
				return err
			}, nil
		},
		"etcdctl": func(ctx context.Context, name string) (func() error, error) {
			return c.hold(ctx, "lock", name)
		},
	}
}

// hold runs an etcdctl command that prints its key when it holds a lock or leads an election. It
// holds it until the returned function sends an interrupt.
func (c *store) hold(ctx context.Context, args ...string) (end func() error, err error) {
	cmd := exec.CommandContext(ctx, c.etcdctl, append([]string{"--endpoints", strings.Join(c.Endpoints, ",")}, args...)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		return nil, errors.Join(fmt.Errorf("etcdctl %v printed no key: %w", args, err), cmd.Wait())
	}
	return func() error {
		if err := cmd.Process.Signal(os.Interrupt); err != nil {
			return err
		}
		_, _ = io.Copy(io.Discard, out)
		_ = cmd.Wait() // etcdctl ends with an error after an interrupt
		return nil
	}, nil
}

func TestLock(t *testing.T) {
	onEach(t, func(t *testing.T, ctx context.Context, c *store) {
		const rounds = 8
		var holders atomic.Int32
		var group sync.WaitGroup
		for name, lock := range c.lockers() {
			for range 2 {
				group.Go(func() {
					for range rounds {
						unlock, err := lock(ctx, "shared/lock")
						if err != nil {
							t.Errorf("%s: lock: %v", name, err)
							return
						}
						if n := holders.Add(1); n != 1 {
							t.Errorf("%s: %d clients hold the lock", name, n)
						}
						holders.Add(-1)
						if err := unlock(); err != nil {
							t.Errorf("%s: unlock: %v", name, err)
						}
					}
				})
			}
		}
		group.Wait()
	})
}

// A shared lock of Concord and the locks of etcd's clients exclude each other, because a client of
// etcd waits for all earlier keys.
func TestSharedLock(t *testing.T) {
	onEach(t, func(t *testing.T, ctx context.Context, c *store) {
		var readers []*coord.Lock
		for range 2 {
			l, err := coord.Acquire(ctx, c.concord, "rw", coord.Shared())
			if err != nil {
				t.Fatal(err)
			}
			readers = append(readers, l)
		}
		s, err := concurrency.NewSession(c.etcd)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		m := concurrency.NewMutex(s, "rw")
		if err := m.TryLock(ctx); !errors.Is(err, concurrency.ErrLocked) {
			t.Errorf("TryLock while the lock is shared: %v", err)
		}
		for _, l := range readers {
			if err := l.Release(ctx); err != nil {
				t.Error(err)
			}
		}
		if err := m.Lock(ctx); err != nil {
			t.Fatal(err)
		}
		if _, err := coord.Acquire(ctx, c.concord, "rw", coord.Shared(), coord.Try()); !errors.Is(err, coord.ErrHeld) {
			t.Errorf("shared lock while a client of etcd holds the lock: %v", err)
		}
		all, err := coord.List(ctx, c.concord, "rw")
		if err != nil || len(all) != 1 || !all[0].Held || all[0].Lease != kv.LeaseID(s.Lease()) {
			t.Errorf("List returned %+v, error %v", all, err)
		}
	})
}

func TestElection(t *testing.T) {
	onEach(t, func(t *testing.T, ctx context.Context, c *store) {
		ours := coord.NewElection(c.concord, "web")
		seen := make(chan coord.Leader)
		observing, stop := context.WithCancel(ctx)
		defer stop()
		go func() {
			for leader, err := range ours.Observe(observing) {
				if err == nil && leader.Key != "" {
					seen <- leader
				}
			}
		}()
		want := func(value string) {
			t.Helper()
			select {
			case l := <-seen:
				if l.Value != value {
					t.Fatalf("observed leader %q, want %q", l.Value, value)
				}
			case <-ctx.Done():
				t.Fatalf("leader %q was not observed", value)
			}
		}
		resign, err := c.hold(ctx, "elect", "web", "etcdctl")
		if err != nil {
			t.Fatal(err)
		}
		want("etcdctl")
		won := make(chan error, 1)
		go func() {
			_, err := ours.Campaign(ctx, "coord")
			won <- err
		}()
		if err := resign(); err != nil {
			t.Fatal(err)
		}
		want("coord")
		if err := <-won; err != nil {
			t.Fatal(err)
		}
		s, err := concurrency.NewSession(c.etcd)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		theirs := concurrency.NewElection(s, "web")
		if l, err := theirs.Leader(ctx); err != nil || string(l.Kvs[0].Value) != "coord" {
			t.Errorf("leader for clients of etcd: %v, error %v", l, err)
		}
		go func() { won <- theirs.Campaign(ctx, "concurrency") }()
		if err := ours.Proclaim(ctx, "coord 2"); err != nil {
			t.Error(err)
		}
		want("coord 2")
		if err := ours.Resign(ctx); err != nil {
			t.Error(err)
		}
		want("concurrency")
		if err := <-won; err != nil {
			t.Error(err)
		}
	})
}

// The other functions of package coord use no extensions of Concord.
func TestOtherFunctions(t *testing.T) {
	onEach(t, func(t *testing.T, ctx context.Context, c *store) {
		q := coord.NewQueue(c.concord, "mails")
		if _, err := q.Add(ctx, []byte("hello")); err != nil {
			t.Fatal(err)
		}
		j, err := q.Next(ctx)
		if err != nil || string(j.Data) != "hello" {
			t.Fatalf("job %+v, error %v", j, err)
		}
		if _, err := kv.Put(ctx, coord.Fenced(c.concord, j.Lock()), "sent", j.ID); err != nil {
			t.Error(err)
		}
		if err := j.Done(ctx); err != nil {
			t.Error(err)
		}
		if n, err := coord.NewCounter(c.concord, "ids").Add(ctx, 3); n != 3 || err != nil {
			t.Errorf("counter is %d, error %v", n, err)
		}
		var group sync.WaitGroup
		for range 3 {
			group.Go(func() {
				b := coord.NewDoubleBarrier(c.concord, "batch", 3)
				if _, err := b.Enter(ctx); err != nil {
					t.Error(err)
				} else if err := b.Leave(ctx); err != nil {
					t.Error(err)
				}
			})
		}
		group.Wait()
		err = coord.Do(ctx, c.concord, "pool", func(ctx context.Context) error {
			return coord.Do(ctx, c.concord, "pool", func(context.Context) error { return nil }, coord.Slots(2))
		}, coord.Slots(2))
		if err != nil {
			t.Error(err)
		}
	})
}
