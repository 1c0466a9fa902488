package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/test/harness/cluster"
)

const (
	sustainedRate = 1000 // puts per second
	// keysPerWatch divides the keys into ranges. Each member has a watch of each range.
	keysPerWatch = 100
)

// figure is one row of the table of the sustained benchmark, for one store.
type figure struct {
	name  string
	value float64
}

// measureSustained runs steady writes against Concord, and then against etcd.
func (s *settings) measureSustained(ctx context.Context) (err error) {
	if err := s.buildEtcd(ctx); err != nil {
		return err
	}
	// etcd holds up to twice the retention, so both stores reach their full size in the first half.
	l := layout{members: 3, retention: s.sustained / 4}
	figures := map[string][]figure{}
	for _, name := range []string{"concord", "etcd"} {
		err := s.withCluster(ctx, name, l, func(ctx context.Context, c *servers) (err error) {
			figures[name], err = c.sustain(ctx, s.sustained)
			return err
		})
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	fmt.Printf("%d puts per second for %v, with a retention of %v. Sizes are per member.\n\n", sustainedRate, s.sustained, l.retention)
	fmt.Println("| measurement | Concord | etcd | ratio |\n|---|---|---|---|")
	for i, own := range figures["concord"] {
		other := figures["etcd"][i]
		fmt.Printf("| %s | %.1f | %.1f | %.2f |\n", own.name, own.value, other.value, own.value/other.value)
	}
	return nil
}

// sustain writes at a fixed rate. It fails if a put fails, a watch misses an event, or the store
// does not compact.
func (c *servers) sustain(ctx context.Context, duration time.Duration) ([]figure, error) {
	if err := fill(ctx, c); err != nil {
		return nil, fmt.Errorf("write the keys: %w", err)
	}
	conns := c.conns[:len(c.endpoints)]
	first, err := conns[0].Put(ctx, "ready", "")
	if err != nil {
		return nil, err
	}
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithTimeout(ctx, duration+2*time.Minute)
	defer cancel()
	var events atomic.Int64
	for _, conn := range conns {
		if _, err := conn.Get(ctx, "ready"); err != nil { // the watches must begin after the earlier puts
			return nil, err
		}
		for n := 0; n < keys; n += keysPerWatch {
			watch := conn.Watch(ctx, keyOf(n), clientv3.WithRange(keyOf(n+keysPerWatch)))
			group.Go(func() {
				for response := range watch {
					events.Add(int64(len(response.Events)))
					if err := response.Err(); err != nil && ctx.Err() == nil {
						log.Printf("%s: a watch has failed: %v", c.name, err)
					}
				}
			})
		}
	}
	var sizes []figure
	sampled := make(chan error, 1)
	group.Go(func() {
		var err error
		sizes, err = c.sampleSizes(ctx, duration)
		sampled <- err
	})
	pauses := pauseMeter{last: time.Now()}
	value := strings.Repeat("v", valueBytes)
	load := bench.Load{Clients: sustainedRate, Rate: sustainedRate, Duration: duration}
	puts, err := load.Run(ctx, func(_ context.Context, _ int, n int64) error {
		defer pauses.record()
		return put(ctx, conns[int(n)%len(conns)], keyOf(rand.IntN(keys)), value)
	})
	if err != nil {
		return nil, err
	}
	if err := <-sampled; err != nil {
		return nil, err
	}
	err = cluster.Retry(ctx, time.Minute, func(ctx context.Context) error {
		if got, want := events.Load(), puts.Latency.Count()*int64(len(conns)); got != want {
			return fmt.Errorf("the watches have received %d events, want %d", got, want)
		}
		if _, err := conns[0].Get(ctx, "ready", clientv3.WithRev(first.Header.Revision)); !errors.Is(err, rpctypes.ErrCompacted) {
			return errors.Join(errors.New("the first revision is not compacted"), err)
		}
		return nil
	})
	return append([]figure{
		{"puts per second", puts.Rate()},
		{"median latency in ms", puts.Latency.Quantile(0.5).Seconds() * 1000},
		{"99.9th percentile in ms", puts.Latency.Quantile(0.999).Seconds() * 1000},
		{"longest pause of writes in ms", pauses.longest.Seconds() * 1000},
	}, sizes...), err
}

// pauseMeter measures the longest time between two calls of record.
type pauseMeter struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
}

func (p *pauseMeter) record() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.longest = max(p.longest, now.Sub(p.last))
	p.last = now
}

// sampleSizes measures memory and disk for the given time. Both rise and fall with compactions and
// snapshots, so only the peaks of the two halves show whether they grow.
func (c *servers) sampleSizes(ctx context.Context, duration time.Duration) (_ []figure, err error) {
	const samples = 200
	var memory, disk float64
	var peakMemory, peakDisk [2]float64
	start := time.Now()
	for i := range time.Duration(samples) {
		if err := cluster.Pause(ctx, time.Until(start.Add((i+1)*duration/samples))); err != nil {
			return nil, err
		}
		if memory, err = c.memory("VmRSS"); err != nil {
			return nil, err
		}
		if disk, err = c.disk(); err != nil {
			return nil, err
		}
		half := 2 * i / samples
		peakMemory[half] = max(peakMemory[half], memory)
		peakDisk[half] = max(peakDisk[half], disk)
	}
	members := float64(len(c.Members))
	return []figure{
		{"resident memory in MiB: peak of the first half", peakMemory[0] / members},
		{"resident memory in MiB: peak of the second half", peakMemory[1] / members},
		{"resident memory in MiB: at the end", memory / members},
		{"disk in MiB: peak of the first half", peakDisk[0] / members},
		{"disk in MiB: peak of the second half", peakDisk[1] / members},
		{"disk in MiB: at the end", disk / members},
	}, nil
}

// disk returns the allocated space of all data directories, in MiB.
func (c *servers) disk() (total float64, err error) {
	add := func(path string, _ fs.DirEntry, err error) error {
		var stat syscall.Stat_t
		if err == nil {
			err = syscall.Lstat(path, &stat)
		}
		if errors.Is(err, fs.ErrNotExist) { // the member has just deleted it
			return nil
		}
		total += float64(stat.Blocks) * 512 / (1 << 20)
		return err
	}
	for _, m := range c.Members {
		if err := filepath.WalkDir(m.DataDir, add); err != nil {
			return 0, err
		}
	}
	return total, nil
}
