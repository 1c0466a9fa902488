//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// startTimeout limits the start of the cluster. It is long because the machine may be busy.
const startTimeout = 2 * time.Minute

// test contains the cluster and the workers.
type test struct {
	options
	*cluster.Cluster
	workers []*worker // including those that were killed
	cuts    int
	faults  []time.Time // when each fault started
}

// worker is a worker process.
type worker struct {
	*cluster.Process
	proxy *cluster.Proxy // between the worker and the members
	// The field killed is the time at which the process was killed, or the zero time. The field
	// frozen contains the start and the end of each period in which the process was suspended.
	killed time.Time
	frozen [][2]time.Time
}

// start starts three members and all workers.
func (t *test) start(ctx context.Context) (err error) {
	t.Cluster, err = cluster.New(cluster.Config{Program: t.Program, Dir: t.Dir, Size: 3, Timeout: startTimeout})
	if err != nil {
		return err
	}
	if err := t.Start(ctx); err != nil {
		return err
	}
	for range t.options.workers {
		if err := t.startWorker(); err != nil {
			return err
		}
	}
	return nil
}

func (t *test) startWorker() error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	proxy, err := cluster.NewClientProxy(t.Endpoints())
	if err != nil {
		return err
	}
	w := &worker{proxy: proxy}
	var endpoints []string
	for i := range t.Members {
		endpoints = append(endpoints, proxy.Addr(i))
	}
	cmd := exec.Command(program, workerArgument, "-endpoints", strings.Join(endpoints, ","), "-ttl", t.ttl.String(), "-locks", strconv.Itoa(t.locks))
	w.Process, err = cluster.Start(cmd, filepath.Join(t.Dir, fmt.Sprintf("worker%d.log", len(t.workers))))
	if err == nil {
		t.workers = append(t.workers, w)
	}
	return err
}

// injectFaults injects random faults, one at a time, for the configured duration.
func (t *test) injectFaults(ctx context.Context) error {
	rng := rand.New(rand.NewPCG(t.seed, 1))
	for end := time.Now().Add(t.duration); time.Now().Before(end); {
		w := t.target(rng)
		// Some faults are shorter than the TTL, so that the worker keeps its lock.
		length := t.ttl/2 + time.Duration(rng.Int64N(int64(3*t.ttl/2)))
		var err error
		t.faults = append(t.faults, time.Now())
		switch rng.IntN(5) {
		case 0, 1:
			w.Kill()
			w.killed = time.Now()
			err = t.startWorker()
		case 2:
			err = w.suspend(ctx, length)
		case 3:
			t.cuts++
			w.proxy.Cut(cluster.TheClient, true, true)
			err = cluster.Pause(ctx, length)
			w.proxy.Heal()
		case 4:
			err = t.killLeader(ctx)
		}
		if err == nil {
			err = cluster.Pause(ctx, time.Duration(rng.Int64N(int64(t.ttl))))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// target selects a random running worker for a fault. It prefers workers that hold a lock.
func (t *test) target(rng *rand.Rand) *worker {
	for {
		w := t.workers[rng.IntN(len(t.workers))]
		if !w.killed.IsZero() {
			continue
		}
		holds := strings.Count(w.Output(), holdStart) > strings.Count(w.Output(), holdEnd)
		if holds || rng.IntN(4*t.options.workers) == 0 {
			return w
		}
	}
}

// suspend stops the process for a time.
func (w *worker) suspend(ctx context.Context, length time.Duration) error {
	from := time.Now()
	if err := w.Pause(); err != nil {
		return err
	}
	err := cluster.Pause(ctx, length)
	err = errors.Join(err, w.Resume())
	w.frozen = append(w.frozen, [2]time.Time{from, time.Now()})
	return err
}

// killLeader kills the leader of the cluster and starts it again.
func (t *test) killLeader(ctx context.Context) error {
	m, err := t.Leader(ctx)
	if err != nil {
		return err
	}
	m.Kill()
	return m.Start()
}

// lateWrites returns an error for each write that the store accepted from a worker that had lost
// its lock. It also returns the number of writes that it has checked.
func (t *test) lateWrites(ctx context.Context) (late []error, writes int, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	now, err := t.Client.Range(ctx, kv.Range{Key: []byte(fenceKeys)})
	if err != nil {
		return nil, 0, err
	}
	highest := map[string]int64{}
	w := kv.WatchRequest{Key: []byte(fenceKeys), End: kv.Prefix([]byte(fenceKeys)), Start: 1, Progress: time.Second}
	for b, err := range t.Client.Watch(ctx, w) {
		if err != nil {
			return nil, 0, fmt.Errorf("cannot read the history of the writes with fencing tokens: %w", err)
		}
		for _, e := range b.Events {
			token, err := strconv.ParseInt(string(e.KV.Value), 10, 64)
			if err != nil {
				return nil, 0, err
			}
			key := string(e.KV.Key)
			// A fencing token that is lower than an earlier token for the same key comes from a
			// former lock holder.
			if token < highest[key] {
				late = append(late, fmt.Errorf("revision %d: write to %s with token %d was accepted after token %d", b.Revision, key, token, highest[key]))
			}
			highest[key] = max(highest[key], token)
			writes++
		}
		if b.Revision >= now.Revision && writes > 0 {
			return late, writes, nil
		}
	}
	return nil, 0, fmt.Errorf("the history of the fenced writes is incomplete: %w", context.Cause(ctx))
}

// stop ends all processes. It has no effect if it was called before.
func (t *test) stop() {
	for _, w := range t.workers {
		if w.killed.IsZero() {
			w.Kill()
			w.killed = time.Now()
		}
		w.proxy.Close()
	}
	t.Close()
}
