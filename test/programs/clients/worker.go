//go:build unix

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/service"
)

const (
	counterKey, fencedKey = "s/counter", "s/fenced"

	ttl = 5 * time.Second
)

// worker is the Go client.
type worker struct {
	name  string
	store kv.Store
	queue *coord.Queue
	jobs  int
}

func runWorker(ctx context.Context, name, revision string) error {
	after, parseErr := strconv.Atoi(revision)
	cfg, err := client.LoadProfile("")
	if err = errors.Join(err, parseErr); err != nil {
		return err
	}
	cfg.Timeout = timeout
	c, err := client.New(cfg)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := service.Register(ctx, c, service.Instance{Service: name, Address: "127.0.0.1", Port: 1}, service.TTL(ttl)); err != nil {
		return err
	}
	orderly, err := service.Register(ctx, c, service.Instance{Service: name + "-orderly", Address: "127.0.0.1", Port: 1}, service.TTL(time.Hour))
	if err != nil {
		return err
	}
	w := &worker{name: name, store: c, queue: coord.NewQueue(c, "s/jobs", coord.TTL(ttl))}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	go func() { fail(w.watch(ctx, kv.Revision(after))) }()
	go func() {
		fail(w.queue.Work(ctx, func(_ context.Context, j *coord.Job) error { return w.report("ran", string(j.Data)) }))
	}()
	var loops sync.WaitGroup
	for _, step := range []func(context.Context) error{w.count, w.hold, w.add} {
		loops.Go(func() {
			if err := repeat(ctx, step); err != nil {
				fail(err)
			}
		})
	}
	loops.Wait()
	if err := errors.Join(context.Cause(ctx), orderly.Close(ctx), w.report("stopped", "-")); err != nil {
		return err
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

func repeat(ctx context.Context, step func(context.Context) error) error {
	for {
		if _, err := os.Stat("stop"); err == nil {
			return nil
		}
		if err := step(ctx); err != nil {
			return err
		}
		time.Sleep(250 * time.Millisecond)
	}
}

func (w *worker) report(kind string, value any) error {
	_, err := fmt.Println(w.name, kind, value)
	return err
}

func readCounter(ctx context.Context, s kv.Store) (kv.KeyValue, error) {
	res, err := s.Range(ctx, kv.Range{Key: []byte(counterKey)})
	if len(res.KVs) == 0 {
		return kv.KeyValue{}, cmp.Or(err, errors.New("the counter does not exist"))
	}
	return res.KVs[0], nil
}

func (w *worker) count(ctx context.Context) error {
	if _, err := os.Stat("turn"); err == nil {
		return nil
	}
	n, err := coord.NewCounter(w.store, counterKey).Add(ctx, 1)
	if err != nil {
		return err
	}
	return w.report("counted", n)
}

func (w *worker) hold(ctx context.Context) error {
	l, err := coord.Acquire(ctx, w.store, "s/lock", coord.TTL(ttl), coord.KeepWaiting())
	if err == nil {
		defer func() { _ = l.Release(ctx) }() // if this fails, the lease expires
		for i := 0; i < 4 && err == nil && l.Context().Err() == nil; i++ {
			if err = w.report("holds", l.Token()); i == 0 && err == nil {
				_, err = kv.Put(ctx, coord.Fenced(w.store, l), fencedKey, fmt.Append(nil, l.Token()))
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	if errors.Is(err, coord.ErrLost) {
		return nil
	}
	return err
}

func (w *worker) add(ctx context.Context) error {
	w.jobs++
	job := fmt.Sprint(w.name, "-", w.jobs)
	if _, err := w.queue.Add(ctx, []byte(job)); err != nil {
		return err
	}
	return w.report("added", job)
}

func (w *worker) watch(ctx context.Context, after kv.Revision) error {
	for batch, err := range w.store.Watch(ctx, kv.WatchRequest{Key: []byte(counterKey), Start: after + 1}) {
		for _, e := range batch.Events {
			err = errors.Join(err, w.report("saw", string(e.KV.Value)))
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}
