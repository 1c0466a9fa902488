package member

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/coord"
	"github.com/concord-kv/concord/internal/sys/workqueue"
	"github.com/concord-kv/concord/kv"
)

func TestOnlyLongReadsAndWritesOfClientsWait(t *testing.T) { synctest.Test(t, testClientQueues) }

func testClientQueues(t *testing.T) {
	n := openReady(t)
	lease, err := n.Grant(t.Context(), kv.Grant{TTL: time.Hour})
	checkErr(t, "grant", err, nil)
	holder := coord.Proxy{Store: n, Lease: lease.ID}
	_, err = holder.Acquire(t.Context(), "k")
	checkErr(t, "lock", err, nil)
	fillLongRange(t, n)
	n.queues = clientQueues{barrier: workqueue.New(1), longReads: workqueue.New(1), writes: workqueue.New(1)}
	n.queues.longReads.TryEnter(1)
	n.queues.writes.TryEnter(1)

	read := func(r kv.Range) func(context.Context) error {
		return func(ctx context.Context) error { _, err := n.Range(ctx, r); return err }
	}
	txn := func(ops ...kv.Op) func(context.Context) error {
		return func(ctx context.Context) error { _, err := n.Txn(ctx, kv.Txn{Success: ops}); return err }
	}
	key, end := []byte("k/"), []byte("k0")
	for _, c := range []struct {
		name  string
		call  func(context.Context) error
		waits bool
	}{
		{"one key", read(kv.Range{Key: key}), false},
		{"small range", read(kv.Range{Key: key, End: []byte("k/100")}), false},
		{"small page", read(kv.Range{Key: key, End: end, Limit: shortRead}), false},
		{"count", read(kv.Range{Key: key, End: end, CountOnly: true}), false},
		{"renewal", func(ctx context.Context) error { _, err := n.KeepAlive(ctx, lease.ID); return err }, false},
		{"check of a lock", func(ctx context.Context) error { _, err := holder.Check(ctx, "k"); return err }, false},
		{"list", read(kv.Range{Key: key, End: end}), true},
		{"newest key", read(kv.Range{Key: key, End: end, Limit: 1, Sort: kv.Sort{By: kv.SortByMod}}), true},
		{"list in a transaction", txn(kv.Op{Kind: kv.OpRange, Range: &kv.Range{Key: key, End: end}}), true},
		{"put", txn(kv.Op{Kind: kv.OpPut, Key: []byte("other")}), true},
	} {
		checkErr(t, c.name+" of the program", c.call(t.Context()), nil)
		timeout := time.Minute
		if c.waits {
			timeout = 50 * time.Millisecond
		}
		ctx, cancel := context.WithTimeout(kv.WithCaller(t.Context(), kv.Caller{}), timeout)
		err := c.call(ctx)
		cancel()
		if waited := errors.Is(err, context.DeadlineExceeded); waited != c.waits || !waited && err != nil {
			t.Errorf("%s of a client: got %v, want waiting = %v", c.name, err, c.waits)
		}
		isRefusal := errors.Is(err, kv.ErrOverloaded) && kv.CodeOf(err) == kv.ResourceExhausted && !errors.Is(err, kv.ErrUnavailable)
		if c.waits && !isRefusal {
			t.Errorf("%s of a client: got %v, want a refusal with a known outcome", c.name, err)
		}
	}
}

func TestLongReadsWaitBeforeTheBarrier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := openReady(t)
		fillLongRange(t, n)
		n.queues.barrier.TryEnter(longReadsAtBarrier)
		key, end := []byte("k/"), []byte("k0")
		for name, c := range map[string]struct {
			read kv.Range
			want error
		}{
			"list":          {kv.Range{Key: key, End: end}, kv.ErrOverloaded},
			"eventual list": {kv.Range{Key: key, End: end, Level: kv.Eventual}, nil},
			"small range":   {kv.Range{Key: key, End: []byte("k/100")}, nil},
		} {
			ctx, cancel := context.WithTimeout(kv.WithCaller(t.Context(), kv.Caller{}), time.Second)
			_, err := n.Range(ctx, c.read)
			cancel()
			checkErr(t, name, err, c.want)
		}
	})
}

// A refusal promises that nothing was done, so a call that has changed something must get none.
func TestLaterStepsOfACallAreNotRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queue := workqueue.New(1)
		queue.TryEnter(1)
		go func() { _ = queue.Wait(t.Context(), 1) }()
		time.Sleep(time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		checkErr(t, "the first step", enter(ctx, queue, 1), kv.ErrOverloaded)
		if err := enter(workqueue.Started(ctx), queue, 1); !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, kv.ErrOverloaded) {
			t.Errorf("a later step: got %v, want that it waits until its deadline", err)
		}
	})
}

// fillLongRange writes enough keys below k/ for a long read.
func fillLongRange(t *testing.T, n *Node) {
	var fill kv.Txn
	for i := range shortRead + 1 {
		fill.Success = append(fill.Success, kv.Op{Kind: kv.OpPut, Key: fmt.Appendf(nil, "k/%03d", i)})
	}
	_, err := n.Txn(t.Context(), fill)
	checkErr(t, "fill", err, nil)
}
