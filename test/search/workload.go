package search

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/concord-kv/concord/kv"
)

const (
	keyClients     = 3
	keysPerRound   = 4
	requestTimeout = 3 * time.Second
	// errorPause limits the number of writes with an unknown outcome. Each of them slows the check for linearizability.
	errorPause = time.Second
)

// workload runs the clients of a scenario. They call the members directly.
type workload struct {
	*cluster
	history *history
	values  atomic.Int64 // makes each written value unique
	// keys contains the keys of all rounds so far.
	keys []string
	// nextRevisions contains the first revision that each watcher has not received.
	nextRevisions [2]atomic.Int64
}

func newWorkload(c *cluster, h *history) *workload {
	w := &workload{cluster: c, history: h}
	for i := range w.nextRevisions {
		w.nextRevisions[i].Store(2) // a new store has revision 1
	}
	return w
}

// connection is the access of a client to one process.
type connection struct {
	kv.Store
	process *process
}

// Txn hides the errors of a crashed process, which would never reach a client.
func (c connection) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	result, err := c.Store.Txn(ctx, t)
	if err != nil && c.process.crashed.Load() {
		err = kv.ErrUnavailable
	}
	return result, err
}

// client is one goroutine that sends requests.
type client struct {
	*workload
	number int
	rng    *rand.Rand
	keys   []string
	// revisions contains the revision of the last read of the pair on each process.
	revisions map[*process]kv.Revision
}

// start runs the clients of a round until stop is called. Each round has its own keys.
func (w *workload) start(number int, r round) (stop func()) {
	var keys []string
	for i := range keysPerRound {
		keys = append(keys, fmt.Sprintf("round%d/key%d", number, i))
	}
	w.keys = append(w.keys, keys...)
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	clients := 0
	repeat := func(request func(*client, context.Context, connection) error) {
		rng := rand.New(rand.NewPCG(w.seed, uint64(100*number+clients)))
		c := &client{workload: w, number: clients, rng: rng, keys: keys, revisions: map[*process]kv.Revision{}}
		clients++
		group.Go(func() { c.run(ctx, r.pause, request) })
	}
	for range keyClients {
		repeat((*client).useKey)
	}
	repeat((*client).usePair)
	repeat((*client).holdLease)
	for i := range w.nextRevisions {
		repeat(func(c *client, ctx context.Context, conn connection) error {
			return c.watch(ctx, conn, &w.nextRevisions[i])
		})
	}
	return func() {
		cancel()
		group.Wait()
	}
}

func (c *client) run(ctx context.Context, pause time.Duration, request func(*client, context.Context, connection) error) {
	for sleep(ctx, upTo(c.rng, pause)) {
		usable := slices.DeleteFunc(c.running(), func(p *process) bool { return !p.isTrusted() })
		if len(usable) == 0 {
			continue
		}
		p := pick(c.rng, usable...)
		err := request(c, ctx, connection{Store: p.node.Load(), process: p})
		if err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			sleep(ctx, errorPause)
		}
	}
}

// isTrusted is false for a member that skips commands.
func (p *process) isTrusted() bool { return !p.machine.state().diverged }

func (c *client) newValue() string {
	return fmt.Sprintf("v%d%s", c.values.Add(1), strings.Repeat(".", pick(c.rng, 0, 0, 0, 0, 0, 0, 40, 700)))
}

// useKey sends a request whose result must be linearizable.
func (c *client) useKey(ctx context.Context, conn connection) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	key := pick(c.rng, c.keys...)
	recorder := c.history.operations.Recorder(conn, c.number, pick(c.rng, kv.Strong, kv.Leader))
	switch n := c.rng.IntN(10); {
	case n < 4:
		_, err = recorder.Get(ctx, key)
	case n < 7:
		_, err = recorder.Put(ctx, key, c.newValue())
	case n < 8:
		_, err = recorder.Delete(ctx, key)
	default:
		var old kv.KeyValue
		old, err = recorder.Get(ctx, key)
		if err == nil || errors.Is(err, kv.ErrKeyNotFound) {
			_, err = recorder.Swap(ctx, key, c.newValue(), old.ModRevision)
		}
	}
	return err
}

// usePair writes one value to two keys in a transaction, or reads both keys at any level.
func (c *client) usePair(ctx context.Context, conn connection) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	if pick(c.rng, false, true) {
		return c.readPair(ctx, conn)
	}
	value := c.newValue()
	result, err := conn.Txn(ctx, kv.Txn{Success: []kv.Op{
		{Kind: kv.OpPut, Key: []byte("pair/a"), Value: []byte(value)}, {Kind: kv.OpPut, Key: []byte("pair/b"), Value: []byte(value)},
	}})
	if err == nil {
		c.see(change{revision: result.Revision, key: "pair/a", value: value}, change{revision: result.Revision, key: "pair/b", value: value})
	}
	return err
}

func (c *client) readPair(ctx context.Context, conn connection) error {
	prefix := []byte("pair/")
	level := pick(c.rng, kv.Eventual, kv.Eventual, kv.Leader, kv.Strong)
	result, err := conn.Range(ctx, kv.Range{Key: prefix, End: kv.Prefix(prefix), Level: level})
	if err != nil {
		return err
	}
	if err := checkPair(result, c.revisions[conn.process]); err != nil {
		c.report.fail("a read on %s %v", conn.process.machine.name, err)
	}
	c.revisions[conn.process] = result.Revision
	for _, k := range result.KVs {
		c.see(changeOf(k))
	}
	return nil
}

// checkPair checks a read of the pair. previous is the revision of the last read on the same process.
func checkPair(result kv.RangeResult, previous kv.Revision) error {
	pair := result.KVs
	complete := len(pair) == 0 || len(pair) == 2 && pair[0].ModRevision == pair[1].ModRevision
	if !complete {
		return fmt.Errorf("has returned a part of a transaction: %v", pair)
	}
	if result.Revision < previous {
		return fmt.Errorf("has gone back from revision %d to %d", previous, result.Revision)
	}
	return nil
}

func (c *client) see(changes ...change) {
	c.history.update(func() { c.history.seen = append(c.history.seen, changes...) })
}

// holdLease attaches a key to a lease, renews the lease a few times, and waits for the expiry.
func (c *client) holdLease(ctx context.Context, conn connection) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	ttl, renewed := time.Second+upTo(c.rng, 3*time.Second), time.Now()
	lease, err := conn.Grant(ctx, kv.Grant{TTL: ttl})
	if err != nil {
		return err
	}
	key := fmt.Sprintf("lease/%d", c.values.Add(1))
	if _, err := kv.Put(ctx, conn, key, "held", kv.WithLease(lease.ID)); err != nil {
		return err
	}
	for renewals := c.rng.IntN(4); sleep(ctx, upTo(c.rng, ttl/2)); renewals-- {
		if renewals > 0 {
			start := time.Now()
			if _, err := conn.KeepAlive(ctx, lease.ID); err == nil {
				renewed = start
			}
		}
		if _, err := kv.Get(ctx, conn, key, kv.Strong); errors.Is(err, kv.ErrKeyNotFound) {
			c.report.count("a lease has expired")
			c.history.update(func() {
				c.history.expiries = append(c.history.expiries, expiry{key: key, ttl: ttl, age: time.Since(renewed)})
			})
			return nil
		}
	}
	return nil
}

// watch follows all keys on one member for a while, from the revision at which the previous watch has ended.
func (c *client) watch(ctx context.Context, conn connection, next *atomic.Int64) error {
	ctx, cancel := context.WithTimeout(ctx, upTo(c.rng, 15*time.Second))
	defer cancel()
	record := watchRecord{member: conn.process.machine.name, start: kv.Revision(next.Load())}
	request := kv.WatchRequest{Key: []byte{0}, End: []byte{0}, Start: record.start, Progress: time.Second}
	for batch, err := range conn.Watch(ctx, request) {
		if compacted, ok := errors.AsType[*kv.CompactedError](err); ok {
			c.report.count("a compaction has ended a watch")
			record.compacted = compacted.Compacted
			next.Store(max(next.Load(), int64(compacted.Compacted)+1))
		}
		if err != nil || !conn.process.isTrusted() {
			break
		}
		recorded := watchBatch{revision: batch.Revision}
		for _, e := range batch.Events {
			changed := changeOf(e.KV)
			changed.deleted = e.Type == kv.DeleteEvent
			recorded.changes = append(recorded.changes, changed)
			next.Store(int64(changed.revision) + 1)
		}
		record.batches = append(record.batches, recorded)
	}
	c.history.update(func() { c.history.watches = append(c.history.watches, record) })
	return nil
}

// finishRound reads the keys of all rounds on each member, and waits until the watchers have received all changes so far.
func (w *workload) finishRound() error {
	var revision kv.Revision
	for _, p := range w.running() {
		recorder := w.history.operations.Recorder(p.node.Load(), keyClients, kv.Strong)
		for _, key := range w.keys {
			err := await(30*time.Second, func() error {
				ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
				defer cancel()
				if _, err := recorder.Get(ctx, key); !errors.Is(err, kv.ErrKeyNotFound) {
					return err
				}
				return nil
			})
			if err != nil {
				return fmt.Errorf("read on %s after the recovery: %w", p.machine.name, err)
			}
		}
		revision = max(revision, p.node.Load().Status().Revision)
	}
	return await(time.Minute, func() error {
		for i := range w.nextRevisions {
			if next := kv.Revision(w.nextRevisions[i].Load()); next <= revision {
				return fmt.Errorf("a watcher still waits for revision %d of %d", next, revision)
			}
		}
		return nil
	})
}
