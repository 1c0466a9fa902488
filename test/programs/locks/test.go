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
	"syscall"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
	"github.com/concord-kv/concord/test/harness/loopback"
)

// startTimeout limits the start of the cluster. It is long because the machine may be busy.
const startTimeout = 2 * time.Minute

// test contains the cluster and the workers.
type test struct {
	options
	members []*cluster.Member
	client  *client.Client
	workers []*worker // including those that were killed
	release []func()  // the reserved addresses
	cuts    int
	faults  []time.Time // when each fault started
}

// worker is a worker process.
type worker struct {
	*cluster.Process
	proxies []*proxy // one per member
	// The field killed is the time at which the process was killed, or the zero time. The field
	// frozen contains the start and the end of each period in which the process was suspended.
	killed time.Time
	frozen [][2]time.Time
}

// start starts three members and all workers.
func (t *test) start(ctx context.Context) error {
	var peers, endpoints []string
	for i := range 3 {
		var addrs [2]string
		for j := range addrs {
			addr, release, err := loopback.Reserve()
			if err != nil {
				return err
			}
			addrs[j], t.release = addr, append(t.release, release)
		}
		name := fmt.Sprint("n", i+1)
		t.members = append(t.members, &cluster.Member{
			Name: name, ClientAddr: addrs[0], Program: t.Program, LogFile: filepath.Join(t.Dir, name+".log"),
			Args: []string{"serve", "--name", name, "--data-dir", filepath.Join(t.Dir, name), "--client-addr", addrs[0], "--peer-addr", addrs[1]},
		})
		peers, endpoints = append(peers, name+"="+addrs[1]), append(endpoints, addrs[0])
	}
	for _, m := range t.members {
		m.Args = append(m.Args, "--peers", strings.Join(peers, ","))
		if err := m.Start(); err != nil {
			return err
		}
	}
	var err error
	if t.client, err = client.New(client.Config{Endpoints: endpoints}); err != nil {
		return err
	}
	if _, err := cluster.Leader(ctx, t.client, startTimeout, t.members); err != nil {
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
	w := &worker{}
	var endpoints []string
	for _, m := range t.members {
		p, err := newProxy(m.ClientAddr)
		if err != nil {
			return err
		}
		w.proxies, endpoints = append(w.proxies, p), append(endpoints, p.addr())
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
			w.cut(true)
			err = cluster.Pause(ctx, length)
			w.cut(false)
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
	if err := w.Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	err := cluster.Pause(ctx, length)
	err = errors.Join(err, w.Cmd.Process.Signal(syscall.SIGCONT))
	w.frozen = append(w.frozen, [2]time.Time{from, time.Now()})
	return err
}

func (w *worker) cut(cut bool) {
	for _, p := range w.proxies {
		p.set(func() { p.cut = cut })
	}
}

// killLeader kills the leader of the cluster and starts it again.
func (t *test) killLeader(ctx context.Context) error {
	m, err := cluster.Leader(ctx, t.client, startTimeout, t.members)
	if err != nil {
		return err
	}
	m.Kill()
	return m.Start()
}

// lateWrites returns an error for each write that the store accepted although the worker had lost
// its lock. Such a write has a lower fencing token than an earlier write to the same key.
// lateWrites also returns the total number of writes with a fencing token.
func (t *test) lateWrites(ctx context.Context) (late []error, writes int, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	now, err := t.client.Range(ctx, kv.Range{Key: []byte(fenceKeys)})
	if err != nil {
		return nil, 0, err
	}
	highest := map[string]int64{}
	w := kv.WatchRequest{Key: []byte(fenceKeys), End: kv.Prefix([]byte(fenceKeys)), Start: 1, Progress: time.Second}
	for b, err := range t.client.Watch(ctx, w) {
		if err != nil {
			return nil, 0, fmt.Errorf("cannot read the history of the writes with fencing tokens: %w", err)
		}
		for _, e := range b.Events {
			token, err := strconv.ParseInt(string(e.KV.Value), 10, 64)
			if err != nil {
				return nil, 0, err
			}
			key := string(e.KV.Key)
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
		for _, p := range w.proxies {
			p.close()
		}
		w.proxies = nil
	}
	if t.client != nil {
		_ = t.client.Close() // its calls have ended
		t.client = nil
	}
	for _, m := range t.members {
		m.Kill()
	}
	for _, release := range t.release {
		release()
	}
	t.members, t.release = nil, nil
}
