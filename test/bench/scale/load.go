package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
)

// Together, the writers send up to 1,000 puts per second.
const (
	writers       = 10
	writeInterval = 10 * time.Millisecond
)

// load is a group of running writers.
type load struct {
	stopping chan struct{}
	running  sync.WaitGroup
	longest  [writers]time.Duration // of one put, with the retries of the client
	errs     [writers]error
}

// startLoad starts writers that alternate between new keys and existing ones. A failed put fails
// the benchmark.
func (b *benchmark) startLoad(ctx context.Context) *load {
	l := &load{stopping: make(chan struct{})}
	for i := range writers {
		l.running.Go(func() { l.longest[i], l.errs[i] = b.write(ctx, l.stopping) })
	}
	return l
}

func (b *benchmark) write(ctx context.Context, stopping <-chan struct{}) (longest time.Duration, err error) {
	tick := time.NewTicker(writeInterval)
	defer tick.Stop()
	for newKey := true; ; newKey = !newKey {
		began := time.Now()
		if newKey {
			err = b.writes.Put(ctx, b.Client)
		} else {
			n := rand.IntN(b.keys)
			_, err = kv.Put(ctx, b.Client, keyOf(n), valueOf(n))
		}
		if err != nil {
			return 0, err
		}
		longest = max(longest, time.Since(began))
		select {
		case <-stopping:
			return longest, nil
		case <-tick.C:
		}
	}
}

// stop waits for the puts in progress, and returns the duration of the slowest put.
func (l *load) stop() (time.Duration, error) {
	close(l.stopping)
	l.running.Wait()
	return slices.Max(l.longest[:]), errors.Join(l.errs[:]...)
}
