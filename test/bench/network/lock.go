package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/cli/bench"
)

// lockFunc acquires a lock and returns the function that releases it.
type lockFunc func(ctx context.Context, name string) (unlock func(context.Context) error, err error)

// lockers contains one lock function for each concurrent caller. With etcd, the functions use a
// concurrency.Session. With Concord, they use package coord.
type lockers struct {
	all   []lockFunc
	close func() error
}

// newLockers connects the callers to the cluster.
func newLockers(c *servers, l load) (lockers, error) {
	if programOf(c.name) == "etcd" {
		return newEtcdLockers(c, l)
	}
	var clients []*client.Client
	out := lockers{close: func() error {
		var errs []error
		for _, cl := range clients {
			errs = append(errs, cl.Close())
		}
		return errors.Join(errs...)
	}}
	for i := range l.conns {
		cl, err := client.New(client.Config{Endpoints: []string{c.endpoints[i%len(c.endpoints)]}, TLS: c.tls, Timeout: time.Minute})
		if err != nil {
			return out, errors.Join(err, out.close())
		}
		clients = append(clients, cl)
	}
	for i := range l.callers {
		out.all = append(out.all, func(ctx context.Context, name string) (func(context.Context) error, error) {
			lock, err := coord.Acquire(ctx, clients[i%l.conns], name)
			if err != nil {
				return nil, err
			}
			return lock.Release, nil
		})
	}
	return out, nil
}

func newEtcdLockers(c *servers, l load) (lockers, error) {
	sessions := make([]*concurrency.Session, l.callers)
	err := runAll(l.callers, func(i int) (err error) {
		sessions[i], err = concurrency.NewSession(c.conns[i%l.conns], concurrency.WithTTL(int(coord.DefaultTTL/time.Second)))
		return err
	})
	out := lockers{close: func() error {
		return runAll(l.callers, func(i int) error {
			if sessions[i] == nil {
				return nil
			}
			return sessions[i].Close()
		})
	}}
	if err != nil {
		return out, errors.Join(err, out.close())
	}
	for _, session := range sessions {
		out.all = append(out.all, func(ctx context.Context, name string) (func(context.Context) error, error) {
			m := concurrency.NewMutex(session, name)
			return m.Unlock, m.Lock(ctx)
		})
	}
	return out, nil
}

// lockOperations maps the name of each lock benchmark to the function that runs it.
var lockOperations = map[string]func(ctx context.Context, c *servers, l load, duration time.Duration) (measurement, error){
	"lock":      lockPairs,
	"lockqueue": lockQueue,
}

// lockPairs benchmarks locks without contention: each caller repeatedly acquires and releases its own lock.
func lockPairs(ctx context.Context, c *servers, l load, duration time.Duration) (measurement, error) {
	lockers, err := newLockers(c, l)
	if err != nil {
		return measurement{}, err
	}
	pair := func(i int) error {
		unlock, err := lockers.all[i](ctx, fmt.Sprint("lock-", i))
		if err != nil {
			return err
		}
		return unlock(ctx)
	}
	// Warm up. Package coord creates its connection and its lease on first use, whereas an etcd
	// session has created them already.
	if err := runAll(l.callers, pair); err != nil {
		return measurement{}, errors.Join(err, lockers.close())
	}
	m, err := c.timed(func() (*bench.Result, error) {
		return bench.Load{Clients: l.callers, Duration: duration}.Run(ctx, func(_ context.Context, i int, _ int64) error { return pair(i) })
	})
	return m, errors.Join(err, lockers.close())
}

// lockQueue lets many callers wait for one lock that is held, and then releases this lock. Each
// caller acquires the lock and releases it immediately. The latency of a caller is the time from
// the first release until this caller acquires the lock.
func lockQueue(ctx context.Context, c *servers, l load, _ time.Duration) (measurement, error) {
	const name = "queue"
	lockers, err := newLockers(c, load{l.callers + 1, l.conns})
	if err != nil {
		return measurement{}, err
	}
	unlock, err := lockers.all[l.callers](ctx, name)
	if err != nil {
		return measurement{}, errors.Join(err, lockers.close())
	}
	var start time.Time
	r := new(bench.Result)
	var waiting sync.WaitGroup
	errs := make(chan error, l.callers)
	for i := range l.callers {
		waiting.Go(func() {
			unlock, err := lockers.all[i](ctx, name)
			if err == nil {
				r.Latency.Record(time.Since(start))
				err = unlock(ctx)
			}
			errs <- err
		})
	}
	for n := int64(0); n <= int64(l.callers); {
		res, err := c.conns[0].Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil {
			return measurement{}, err
		}
		n = res.Count
	}
	m, err := c.timed(func() (*bench.Result, error) {
		start = time.Now()
		err := unlock(ctx)
		waiting.Wait()
		r.Elapsed = time.Since(start)
		for range l.callers {
			err = errors.Join(err, <-errs)
		}
		return r, err
	})
	return m, errors.Join(err, lockers.close())
}
