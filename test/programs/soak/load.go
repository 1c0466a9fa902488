//go:build linux

package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/cluster"
)

// These constants define the test load. Each writer goroutine sends one write at a time, and sleeps
// for writePause between two writes.
const (
	writers    = 3
	writePause = 100 * time.Millisecond
)

// startLoad writes through all members in turn, also through those that have failed.
func (c *testCluster) startLoad(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	for writer := range writers {
		running.Go(func() {
			for i := 2 * writer; cluster.Pause(ctx, writePause) == nil; i++ {
				short, cancel := context.WithTimeout(ctx, electionTimeout)
				_ = c.writes.Put(short, c.members[i%len(c.members)].client.Load()) // only acknowledged writes must survive
				cancel()
			}
		})
	}
	return func() { cancel(); running.Wait() }
}

// checkWrites returns an error unless each member returns all acknowledged writes.
func (c *testCluster) checkWrites(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, m := range c.members {
		if err := c.writes.Check(ctx, m.client.Load()); err != nil {
			return fmt.Errorf("read the acknowledged writes from %s: %w", m.Name, err)
		}
	}
	return c.checkProcesses()
}

// checkProgress writes a value through each of the members. The value is large enough to need
// several network packets.
func (c *testCluster) checkProgress(ctx context.Context, members []*member) error {
	return cluster.Retry(ctx, progressLimit, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, electionTimeout)
		defer cancel()
		for _, m := range members {
			if _, err := kv.Put(ctx, m.client.Load(), "large", make([]byte, 4096)); err != nil {
				return fmt.Errorf("write through %s: %w", m.Name, err)
			}
		}
		return nil
	})
}
