package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/internal/cli/bench"
)

const (
	// changeRate is the total number of changes to watched keys per second.
	changeRate = 500
	// slowWatchers is the number of watchers that never read their events. Each of them watches all
	// keys that the benchmark writes.
	slowWatchers = 10
	// settle is the maximum time to wait for events.
	settle = time.Minute
)

// measureWatchers measures how watchers affect puts. It compares two clusters of the same store, of
// which only one has many watchers. These watchers do not watch the keys of the measured puts. In
// phase 1, no watched key changes. In phase 2, the watched keys change continuously. Phase 3 adds
// watchers that watch all written keys and never read their events.
func (s *settings) measureWatchers(ctx context.Context, clusters []*servers) error {
	for _, plain := range clusters {
		for _, prefix := range []bool{false, true} {
			if err := s.watchingOne(ctx, plain, prefix); err != nil {
				return fmt.Errorf("%s: watchers: %w", plain.name, err)
			}
		}
	}
	return nil
}

func (s *settings) watchingOne(ctx context.Context, plain *servers, prefix bool) error {
	what := "keys"
	if prefix {
		what = "ranges"
	}
	loaded, err := s.startTwin(ctx, plain, what)
	defer loaded.stop()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pair := []*servers{loaded, plain}
	for _, c := range pair {
		if err := s.fill(ctx, c, s.keys); err != nil {
			return err
		}
	}
	w := &watchers{c: loaded, n: s.watchers, prefix: prefix}
	if err := w.open(ctx, s.streams); err != nil {
		return err
	}
	fmt.Printf("-- %s: no watched key changes\n", loaded.name)
	if err := s.compare(ctx, pair, "put"); err != nil {
		return err
	}
	fmt.Printf("-- %s: %d changes per second of watched keys, in both clusters\n", loaded.name, changeRate)
	if err := s.changing(ctx, w, plain, func() error { return s.compare(ctx, pair, "put") }); err != nil {
		return err
	}
	fmt.Printf("-- %s: additionally %d watchers of all puts that never read\n", loaded.name, slowWatchers)
	for i := range slowWatchers {
		if err := w.neverRead(ctx, i); err != nil {
			return err
		}
	}
	return s.changing(ctx, w, plain, func() error { return s.compare(ctx, pair, "put") })
}

// The method changing runs measure() while it continuously writes to the watched keys. It then prints the latency of the watch events.
// It fails unless every event has arrived exactly once.
func (s *settings) changing(ctx context.Context, w *watchers, plain *servers, measure func() error) error {
	w.reset()
	before, err := memoryOf(w.c, plain)
	if err != nil {
		return err
	}
	changing, stop := context.WithCancel(ctx)
	defer stop()
	var errs [2]error
	var group sync.WaitGroup
	for i, c := range []*servers{w.c, plain} {
		group.Go(func() { errs[i] = w.change(changing, c) })
	}
	err = measure()
	stop()
	group.Wait()
	if err := errors.Join(err, errs[0], errs[1]); err != nil {
		return err
	}
	if err := w.waitForEvents(ctx); err != nil {
		return err
	}
	after, err := memoryOf(w.c, plain)
	if err != nil {
		return err
	}
	fmt.Printf("events     %d for %d changes, each received once, p50 %v p99 %v after the start of the put; resident memory %+.0f MiB, without watchers %+.0f MiB\n",
		w.delivered.Load(), w.changed.Load(), w.percentile(50), w.percentile(99), after[0]-before[0], after[1]-before[1])
	return nil
}

func memoryOf(clusters ...*servers) (all []float64, err error) {
	for _, c := range clusters {
		mib, err := c.memory("VmRSS")
		if err != nil {
			return nil, err
		}
		all = append(all, mib)
	}
	return all, nil
}

// watchers is a type that manages many watches on a few gRPC streams, and counts their events. Each
// watch has its own key or key range.
type watchers struct {
	c      *servers
	n      int
	prefix bool

	changed, delivered atomic.Int64
	mu                 sync.Mutex
	latency            bench.Histogram
	failed             error
}

// key returns a key that watcher i watches.
func (w *watchers) key(i int) string {
	if w.prefix {
		return fmt.Sprintf("w%07d/x", i)
	}
	return fmt.Sprintf("w%07d", i)
}

// request returns the request that creates the watch with number i.
func (w *watchers) request(i int) *pb.WatchRequest {
	create := &pb.WatchCreateRequest{Key: []byte(w.key(i))}
	if w.prefix {
		prefix := fmt.Sprintf("w%07d/", i)
		create.Key, create.RangeEnd = []byte(prefix), []byte(clientv3.GetPrefixRangeEnd(prefix))
	}
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
}

// open creates all watches and waits until the server has confirmed them.
func (w *watchers) open(ctx context.Context, streams int) error {
	before, err := w.c.memory("VmRSS")
	if err != nil {
		return err
	}
	cpu, err := w.c.cpu()
	if err != nil {
		return err
	}
	start := time.Now()
	err = runAll(streams, func(i int) error { return w.openStream(ctx, i, streams) })
	if err != nil {
		return err
	}
	took := time.Since(start)
	after, err := w.c.memory("VmRSS")
	if err != nil {
		return err
	}
	end, err := w.c.cpu()
	if err != nil {
		return err
	}
	fmt.Printf("watchers   %-12s %d created on %d streams in %v, %.1f µs server CPU per watcher, resident memory %.0f MiB before, plus %.1f KiB per watcher\n",
		w.c.name, w.n, streams, took.Round(time.Millisecond), float64((end-cpu).Microseconds())/float64(w.n),
		before, (after-before)*1024/float64(w.n))
	return nil
}

// openStream opens one of the watch streams. On it, it creates the watches with the numbers first,
// first+streams, first+2*streams, and so on. It counts their events in the background.
func (w *watchers) openStream(ctx context.Context, first, streams int) error {
	stream, err := pb.NewWatchClient(w.c.conns[first%len(w.c.conns)].ActiveConnection()).Watch(ctx)
	if err != nil {
		return err
	}
	sent := make(chan error, 1)
	go func() {
		for i := first; i < w.n; i += streams {
			if err := stream.Send(w.request(i)); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	}()
	for i := first; i < w.n; i += streams {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		if !r.Created || r.Canceled {
			return fmt.Errorf("watch %d was not created: %s", i, r.CancelReason)
		}
	}
	if err := <-sent; err != nil {
		return err
	}
	go w.receive(ctx, stream)
	return nil
}

// receive counts watch events and records their latency. Each value is the start time of its put.
func (w *watchers) receive(ctx context.Context, stream pb.Watch_WatchClient) {
	for {
		r, err := stream.Recv()
		if ctx.Err() != nil {
			return
		}
		if err == nil && r.Canceled {
			err = fmt.Errorf("watch %d ended: %s", r.WatchId, r.CancelReason)
		}
		w.mu.Lock()
		if err != nil {
			w.failed = errors.Join(w.failed, err)
			w.mu.Unlock()
			return
		}
		for _, e := range r.Events {
			began, err := strconv.ParseInt(string(e.Kv.Value), 10, 64)
			w.failed = errors.Join(w.failed, err)
			w.latency.Record(time.Since(time.Unix(0, began)))
			w.delivered.Add(1)
		}
		w.mu.Unlock()
	}
}

// neverRead creates a watch of all keys that are written. After the server has confirmed the watch,
// the client reads no more responses.
func (w *watchers) neverRead(ctx context.Context, i int) error {
	stream, err := pb.NewWatchClient(w.c.conns[i%len(w.c.conns)].ActiveConnection()).Watch(ctx)
	if err != nil {
		return err
	}
	all := &pb.WatchCreateRequest{Key: []byte("0"), RangeEnd: []byte("9")}
	if err := stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: all}}); err != nil {
		return err
	}
	_, err = stream.Recv()
	return err
}

// change writes to a randomly chosen watched key in the cluster c, changeRate times per second, until ctx ends. The writes are counted
// in w.changed only if w watches that cluster.
func (w *watchers) change(ctx context.Context, c *servers) error {
	const putters = 10
	return runAll(putters, func(i int) error {
		tick := time.NewTicker(time.Second * putters / changeRate)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-tick.C:
			}
			began := strconv.FormatInt(time.Now().UnixNano(), 10)
			// Do not cancel the put when ctx ends, because its result would then be unknown.
			_, err := c.conns[i%len(c.conns)].Put(context.WithoutCancel(ctx), w.key(rand.IntN(w.n)), began)
			if err != nil {
				return err
			}
			if c == w.c {
				w.changed.Add(1)
			}
		}
	})
}

// reset resets the counters.
func (w *watchers) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latency = bench.Histogram{}
	w.changed.Store(0)
	w.delivered.Store(0)
}

// waitForEvents waits until an event has arrived for every change. It returns an error
// if an event is missing or arrived twice.
func (w *watchers) waitForEvents(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settle)
	defer cancel()
	for w.delivered.Load() < w.changed.Load() && ctx.Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	time.Sleep(time.Second) // duplicates arrive within this time
	w.mu.Lock()
	defer w.mu.Unlock()
	if d, c := w.delivered.Load(), w.changed.Load(); d != c {
		w.failed = errors.Join(w.failed, fmt.Errorf("%d changes, %d events", c, d))
	}
	return w.failed
}

// percentile returns the p-th percentile of the event latencies.
func (w *watchers) percentile(p int) time.Duration {
	return w.latency.Quantile(float64(p) / 100).Round(10 * time.Microsecond)
}
