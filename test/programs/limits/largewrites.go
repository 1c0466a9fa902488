package main

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

const (
	// largeWriters is the number of clients that write large values at the same time.
	largeWriters = 8
	// largeWrites is the number of large values that each of the concurrent clients writes.
	largeWrites = 5
)

// writeLargeValues lets many clients write values of b.largeValue MiB to one key at the same time.
// Every write must succeed, because a member that lacks the memory for a large request delays it
// instead of rejecting it.
func (b *badClients) writeLargeValues(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	value := strings.Repeat("x", b.largeValue<<20)
	var group errgroup.Group
	var longest atomic.Int64
	for range largeWriters {
		group.Go(func() error {
			c, err := client.New(client.Config{Endpoints: []string{b.ClientAddr}, Timeout: timeout})
			if err != nil {
				return err
			}
			defer c.Close()
			for range largeWrites {
				start := time.Now()
				if _, err := kv.Put(ctx, c, "large", value); err != nil {
					return fmt.Errorf("put of %d MiB: %w", b.largeValue, err)
				}
				storeMax(&longest, int64(time.Since(start)))
			}
			return nil
		})
	}
	err := group.Wait()
	fmt.Printf("  %d clients each wrote %d values of %d MiB; the longest put took %v\n",
		largeWriters, largeWrites, b.largeValue, time.Duration(longest.Load()).Round(time.Millisecond))
	return err
}
