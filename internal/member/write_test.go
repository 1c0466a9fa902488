package member

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/test/harness/need"
)

var largeMiB = flag.Int("large", 48, "size of the large value of TestLargeValue, in MiB")

// TestLargeValue checks that a large value does not cause an election, and that small writes are
// not blocked. It repeats the write, because a busy machine can cause an election, too. It runs
// alone and in real time, because a long computation cannot delay a heartbeat in virtual time.
func TestLargeValue(t *testing.T) {
	need.Long(t)
	size := *largeMiB << 20
	c := newTestClusterOn(t, realNetwork{t}, 3, withDefaultLogFiles, Limits(kv.Limits{RequestBytes: int64(size) + 1024}))
	c.openAll()
	rng := rand.NewChaCha8([32]byte{1})
	var err error
	for range 5 {
		value := make([]byte, size)
		if _, err := rng.Read(value); err != nil {
			t.Fatal(err)
		}
		if err = putLarge(t, c, value); err == nil {
			return
		}
		t.Log(err)
	}
	t.Error(err)
}

// putLarge writes value while another client makes small writes. It returns an error if the leader
// changed, or if too few small writes finished in that time.
func putLarge(t *testing.T, c *testCluster, value []byte) error {
	ctx := t.Context()
	term := c.nodes[0].Status().Term
	small, stop := context.WithCancel(ctx)
	latencies := make(chan []time.Duration)
	go func() {
		var all []time.Duration
		for small.Err() == nil {
			start := time.Now()
			if _, err := c.nodes[1].Put(ctx, "small", "x"); err != nil {
				t.Error(err)
			}
			all = append(all, time.Since(start))
		}
		latencies <- all
	}()
	start := time.Now()
	_, err := kv.Put(ctx, c.nodes[2], "large", value)
	took := time.Since(start)
	stop()
	all := <-latencies
	if err != nil {
		t.Fatal(err)
	}
	slices.Sort(all)
	t.Logf("write of %d bytes: %v; %d small writes in that time, median %v, maximum %v", len(value), took, len(all), all[len(all)/2], all[len(all)-1])
	for i, n := range c.nodes {
		k, err := n.Get(ctx, "large", kv.Strong)
		if err != nil || !bytes.Equal(k.Value, value) {
			t.Fatalf("member %d: value of %d bytes, %v", i, len(k.Value), err)
		}
	}
	if now := c.nodes[0].Status().Term; now != term {
		return fmt.Errorf("the term changed from %d to %d during the write", term, now)
	}
	if len(all) < 3 {
		return fmt.Errorf("%d small writes finished during the large write, want at least 3", len(all))
	}
	return nil
}
