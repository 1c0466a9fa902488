package aging

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord"
	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/storage/vfs"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

const (
	// Each hot key is written at hotInterval, and the oldest one is replaced at hotReplacement. The
	// short-lived keys fill a page of memory in that time, so each hot key begins in another page.
	hotKeys        = 18
	hotInterval    = 3 * time.Second
	hotReplacement = 10 * time.Minute

	shortKeys     = 100 // per shortInterval
	shortInterval = 30 * time.Second
	shortKeyBytes = 1000

	// lifetime is the TTL of all keys, leases, instances and access tokens that are left behind.
	lifetime = 2 * time.Minute
)

// load contains the programs that use a cluster. Nothing disturbs them, so each error is a fault.
type load struct {
	*cluster
	app     *client.Client // lives as long as the cluster
	rng     *rand.Rand     // owned by visit
	running sync.WaitGroup
	term    kv.Term // at the start

	// hotWrites maps each minute of the scenario to the revision of its first write of the hot
	// keys.
	hotWrites        sync.Map
	written, watched atomic.Int64 // revisions of the hot keys
	added, worked    atomic.Int64 // jobs
	abandonedAt      atomic.Int64 // the cluster's age when the last copy stopped without leaving
	unusedLogin      string       // owned by checkEffects
	periodicCopy     *machine     // owned by runPeriodicCopy
}

func startLoad(c *cluster) *load {
	app, err := c.connect(int(*seed % 3))
	c.must("connect", err)
	l := &load{cluster: c, app: app, rng: rand.New(rand.NewPCG(*seed, 0)), term: c.leader().Status().Term, periodicCopy: newMachine("job")}
	ctx := c.t.Context()
	registration, err := service.Register(ctx, app, service.Instance{Service: "steady", Address: "127.3.0.1", Port: 80})
	c.must("register", err)
	c.t.Cleanup(func() {
		l.running.Wait()
		c.report("stop the program", errors.Join(registration.Close(context.Background()), app.Close()))
		time.Sleep(time.Minute) // package coord gives up its leases in the background
	})
	l.keep("watch the hot keys", l.watchHotKeys)
	l.keep("work on the queue", l.work)
	l.keep("hold a lock", l.holdLock)
	l.every(hotInterval, "write the hot keys", l.writeHotKeys)
	l.every(shortInterval, "write short-lived keys", l.writeShortKeys)
	l.every(time.Minute, "visit", l.visit)
	l.every(10*time.Minute, "run a periodic copy", l.runPeriodicCopy)
	l.every(time.Hour, "deploy a copy", l.deployCopy)
	return l
}

// keep runs a task that must not end before the test does.
func (l *load) keep(action string, task func(context.Context) error) {
	l.running.Go(func() {
		err := task(l.t.Context())
		if l.t.Context().Err() == nil {
			l.report(action, errors.Join(errors.New("the task has ended"), err))
		}
	})
}

// every repeats a step. The first one is delayed, so that no step coincides with the checkers.
func (l *load) every(interval time.Duration, action string, step func(ctx context.Context, round int) error) {
	l.keep(action, func(ctx context.Context) error {
		for round := 0; ; round++ {
			select {
			case <-ctx.Done():
				return nil
			case <-time.After(time.Duration(round)*interval + interval/5 - l.age()):
			}
			limited, cancel := context.WithTimeout(ctx, time.Minute)
			err := step(limited, round)
			cancel()
			if err != nil {
				return err
			}
		}
	})
}

func (l *load) writeHotKeys(ctx context.Context, round int) error {
	newest := int(l.age() / hotReplacement)
	ops := []kv.Op{{Kind: kv.OpDelete, Key: fmt.Append(nil, "hot/", newest-hotKeys)}}
	for i := range hotKeys {
		ops = append(ops, kv.Op{Kind: kv.OpPut, Key: fmt.Append(nil, "hot/", newest-i), Value: fmt.Append(nil, round)})
	}
	res, err := l.app.Txn(ctx, kv.Txn{Success: ops})
	l.written.Store(int64(res.Revision))
	l.hotWrites.LoadOrStore(l.age().Truncate(time.Minute), res.Revision)
	return err
}

func (l *load) watchHotKeys(ctx context.Context) error {
	for batch, err := range l.app.Watch(ctx, kv.WatchRequest{Key: []byte("hot/"), End: []byte("hot0")}) {
		if err != nil {
			return err
		}
		for _, e := range batch.Events {
			l.watched.Store(int64(e.KV.ModRevision))
		}
	}
	return nil
}

func (l *load) writeShortKeys(ctx context.Context, round int) error {
	var ops []kv.Op
	for i := range shortKeys {
		ops = append(ops, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "short/%-*d", shortKeyBytes, round*shortKeys+i), TTL: lifetime})
	}
	return errorOf(l.app.Txn(ctx, kv.Txn{Success: ops}))
}

func (l *load) work(ctx context.Context) error {
	return coord.NewQueue(l.app, "jobs").Work(ctx, func(context.Context, *coord.Job) error {
		l.worked.Add(1)
		return nil
	})
}

func (l *load) holdLock(ctx context.Context) error {
	return coord.Do(ctx, l.app, "primary", func(held context.Context) error {
		<-held.Done()
		return context.Cause(held)
	})
}

// visit imitates a command: it logs in, does its work, and cleans up nothing.
func (l *load) visit(ctx context.Context, round int) error {
	c, err := l.connect(l.rng.IntN(len(l.voters)))
	if err != nil {
		return err
	}
	defer c.Close()
	name := fmt.Sprint("visitor-", round)
	lease, err := c.Grant(ctx, kv.Grant{TTL: lifetime})
	if err != nil {
		return err
	}
	token, err := kv.ParseSecretToken(kv.NewSecretToken())
	if err != nil {
		return err
	}
	if _, _, err := c.CreateToken(ctx, kv.NewAccessToken{ID: token, Roles: []string{kv.TelemetryRole}, TTL: lifetime}); err != nil {
		return err
	}
	l.added.Add(1)
	return errors.Join(
		errorOf(kv.Put(ctx, c, "sessions/"+name, "", kv.WithLease(lease.ID))),
		errorOf(service.Put(ctx, c, service.Instance{Service: "visitors", ID: name, Address: "127.3.0.2", Port: 80}, lifetime)),
		errorOf(coord.NewQueue(c, "jobs").AddWithID(ctx, name, []byte(name), lifetime)),
		coord.Do(ctx, c, "deployment", func(ctx context.Context) error {
			return errorOf(kv.Put(ctx, c, fmt.Sprint("config/", l.rng.IntN(20)), name))
		}),
	)
}

// runPeriodicCopy imitates a program with an embedded member that starts regularly with its data.
func (l *load) runPeriodicCopy(ctx context.Context, _ int) error {
	m := l.periodicCopy
	if err := l.open(ctx, m, concord.SnapshotEvery(1<<20)); err != nil { // a short log saves CPU time
		return err
	}
	return errors.Join(errorOf(m.Put(ctx, "copy", m.name)), m.Close())
}

// deployCopy runs an embedded member with a new name. It leaves the cluster, unless the autopilot
// has no abandoned copy to remove.
func (l *load) deployCopy(ctx context.Context, round int) error {
	m := newMachine(fmt.Sprint("copy", round))
	// A new member copies the whole history. If each did, the cost of a run would be quadratic.
	if l.age()%day > 3*time.Hour {
		m.disk.Hook = refuseOldHistory
	}
	if err := l.open(ctx, m); err != nil {
		return err
	}
	if _, err := m.Put(ctx, "copy", m.name); err != nil {
		return errors.Join(err, m.Close())
	}
	members, err := m.Admin().Members(ctx)
	if slices.ContainsFunc(members, func(other kv.Member) bool { return l.isDeployedCopy(other) && other.Name != m.name }) {
		err = m.Admin().Leave(ctx)
	} else {
		l.abandonedAt.Store(int64(l.age()))
	}
	return errors.Join(err, m.Close())
}

func refuseOldHistory(op vfs.Op) error {
	if op.Kind == vfs.OpOpen && filepath.Base(op.Name) == "copy.tmp" {
		return errors.New("this disk takes no old history")
	}
	return nil
}

func (l *load) isDeployedCopy(m kv.Member) bool { return m.Learner && m.Name != l.periodicCopy.name }
