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

	netclient "github.com/concord-kv/concord/client"
	state "github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
	"github.com/concord-kv/concord/kv/kvtest/lincheck"
)

const (
	keyClients     = 3
	keysPerRound   = 4
	requestTimeout = 3 * time.Second
	// errorPause is how long a client waits after an error. The pause limits the number of writes
	// with an unknown outcome, each of which slows the linearizability check.
	errorPause = time.Second
	// valuePrefix is the prefix of the unique values that clients write. A value with this prefix
	// therefore identifies one write.
	valuePrefix = "value-"
)

// workload runs the clients of a scenario.
type workload struct {
	*cluster
	history *history
	first   kv.Revision // of the history
	// keys contains the keys of all rounds so far.
	keys []string
	// nextRevisions contains the first revision that each watcher has not received.
	nextRevisions [2]atomic.Int64

	// Set by start for one round.
	prefix         string // of its keys
	machineNumbers []int  // which its network clients know
	// finishing is set at the end of a round, to tell the client that adds jobs to the queue to
	// stop.
	finishing atomic.Bool
	adding    atomic.Bool // the producer waits for a response
}

// newWorkload returns the workload for a new or restored cluster that starts at the given revision.
// Its results are recorded separately from those of earlier workloads.
func newWorkload(c *cluster, first kv.Revision) *workload {
	w := &workload{cluster: c, history: newHistory(), first: first}
	c.histories = append(c.histories, w.history)
	for i := range w.nextRevisions {
		w.nextRevisions[i].Store(int64(first) + 1)
	}
	return w
}

// connection is the store to which a simulated client sends requests: either a member that it calls
// directly, or a network client.
type connection struct {
	kv.Store
	history *history
	// process is the member that the client calls directly. It is nil for a network client.
	process *process
}

func (c connection) name() string {
	if c.process == nil {
		return "a network client"
	}
	return c.process.machine.name
}

func (c connection) isTrusted() bool { return c.process == nil || c.process.isTrusted() }

// withTimeout returns a context with a timeout for a call on this connection.
func (c connection) withTimeout(ctx context.Context, limit time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	if c.process == nil {
		return ctx, cancel
	}
	// This client simulates code inside the member's process, so its calls end when the process
	// ends.
	forget := context.AfterFunc(c.process.ctx, cancel)
	return ctx, func() {
		forget()
		cancel()
	}
}

// Txn executes a transaction. It records rejected transactions, so that the test can later check
// that they had no effect.
func (c connection) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	result, err := c.Store.Txn(ctx, t)
	if err != nil && c.process != nil && c.process.crashed.Load() {
		// The member has crashed in the simulation. A real client would not receive its error, and
		// would only see that it is unavailable.
		err = kv.ErrUnavailable
	}
	if !c.isTrusted() {
		return kv.TxnResult{}, kv.ErrUnavailable
	}
	if err != nil && !lincheck.MayHaveHappened(err) {
		c.history.reject(t, err)
	}
	return result, err
}

// Range reads keys. It returns kv.ErrUnavailable if the test has made this member skip a write (see
// skipCommand), because the result may then be wrong.
func (c connection) Range(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	result, err := c.Store.Range(ctx, r)
	if !c.isTrusted() {
		return kv.RangeResult{}, kv.ErrUnavailable
	}
	return result, err
}

// rangeInTxn is like Range, but uses a read-only transaction.
func (c connection) rangeInTxn(ctx context.Context, r kv.Range) (kv.RangeResult, error) {
	result, err := c.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpRange, Range: &r}}})
	if err != nil {
		return kv.RangeResult{}, err
	}
	return *result.Ops[0].Range, nil
}

// client is one goroutine that sends requests.
type client struct {
	*workload
	number int
	rng    *rand.Rand
	keys   []string
	// remote is the client that sends requests over the network. It is nil if this simulated client
	// calls the members directly.
	remote *netclient.Client
	// revisions maps each member process to the revision that it returned for this client's last
	// read of the prefix "pair/".
	revisions     map[*process]kv.Revision
	unknownWrites int
}

// maxUnknownWrites limits the writes with an unknown outcome of one client in one round. Each of
// them can double the time of the check for linearizability.
const maxUnknownWrites = 10

// request is what a client does again and again.
type request func(*client, context.Context, connection) error

// access specifies whether a client calls the members directly or over the network.
type access int

const (
	anyAccess access = iota
	directAccess
	networkAccess
)

// start runs the simulated clients for one test round, until the returned function is called. Each
// round writes under its own key prefix.
func (w *workload) start(number int, r round) (stop func()) {
	w.prefix = fmt.Sprintf("round%d.%d/", number, len(w.histories))
	w.machineNumbers = w.expectedNumbers(r)
	w.finishing.Store(false)
	var keys []string
	for i := range keysPerRound {
		keys = append(keys, fmt.Sprintf("%skey%d", w.prefix, i))
	}
	w.keys = append(w.keys, keys...)
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	clients := 0
	repeat := func(do request, way access) {
		rng := rand.New(rand.NewPCG(w.seed, uint64(100*number+clients)))
		c := &client{workload: w, number: clients, rng: rng, keys: keys, revisions: map[*process]kv.Revision{}}
		clients++
		if way == anyAccess && w.servers {
			way = pick(rng, directAccess, networkAccess, networkAccess)
		}
		if way == networkAccess {
			c.remote = c.newNetworkClient(w.rootToken)
		}
		group.Go(func() { c.run(ctx, r.pause, do) })
	}
	for _, do := range w.requests(r) {
		repeat(do, anyAccess)
	}
	if r.inspection {
		repeat((*client).monitor, directAccess)
		repeat((*client).readJournal, directAccess)
	}
	if w.users {
		repeat((*client).useRole, directAccess)
	}
	if w.auth && w.servers {
		repeat((*client).useToken, networkAccess)
	}
	return func() {
		cancel()
		group.Wait()
	}
}

// requests returns the workload of the test round r: one function per simulated client. Each client
// calls its function in a loop.
func (w *workload) requests(r round) []request {
	all := slices.Repeat([]request{(*client).useKey}, keyClients)
	all = append(all, (*client).usePair, (*client).readEverywhere, (*client).holdLease, (*client).updateOrCreate, (*client).watchKey)
	for i := range w.nextRevisions {
		all = append(all, func(c *client, ctx context.Context, conn connection) error {
			return c.watchAll(ctx, conn, &w.nextRevisions[i])
		})
	}
	if r.locks {
		all = append(all, (*client).useLock, (*client).useLock, (*client).useLock)
	}
	if r.jobs {
		all = append(all, (*client).addJob, (*client).work, (*client).work, (*client).work)
	}
	return all
}

func (c *client) run(ctx context.Context, pause time.Duration, do request) {
	if c.remote != nil {
		defer c.remote.Close()
	}
	for sleep(ctx, upTo(c.rng, pause)) {
		conn, ok := c.connect()
		if !ok {
			continue
		}
		if err := do(c, ctx, conn); err != nil && !errors.Is(err, kv.ErrKeyNotFound) {
			sleep(ctx, errorPause)
		}
	}
}

func (c *client) connect() (_ connection, ok bool) {
	if c.remote != nil {
		c.report.count("request of a network client")
		return connection{Store: c.remote, history: c.history}, true
	}
	usable := slices.DeleteFunc(c.running(), func(p *process) bool { return !p.isTrusted() })
	if len(usable) == 0 {
		return connection{}, false
	}
	p := pick(c.rng, usable...)
	return connection{Store: p.node.Load(), history: c.history, process: p}, true
}

// isTrusted reports whether clients may use the results of this member. It is false after the fault
// skipCommand has corrupted its data.
func (p *process) isTrusted() bool { return !p.machine.state().diverged }

func (c *client) newValue() string {
	padding := pick(c.rng, 0, 0, 0, 0, 0, 0, 40, 700)
	// A large value would make a member with a slow uplink fail in a round that needs it.
	if c.rng.IntN(300) == 0 && c.slowSender == 0 {
		// Occasionally write a large value, to cover more code paths: servers handle requests above
		// 64 KiB and above 256 KiB differently, and members split the largest values into pieces.
		padding = pick(c.rng, c.rng.IntN(300<<10), c.rng.IntN(300<<10), state.DirectBytes+c.rng.IntN(100<<10))
	}
	return fmt.Sprintf("%s%d%s", valuePrefix, c.values.Add(1), strings.Repeat(".", padding))
}

// maxKeyBytes is the maximum key length in this test. It is the highest value to which a member's
// key size limit can be set.
const maxKeyBytes = 64 << 10

// newKey returns an unused key. A few keys are very long, up to exactly the limit.
func (c *client) newKey() []byte {
	name := fmt.Sprint("created/", c.values.Add(1))
	padding := pick(c.rng, 0, 0, 0, 0, 0, 0, 0, 900)
	if c.rng.IntN(200) == 0 {
		room := maxKeyBytes - len(name)
		padding = pick(c.rng, c.rng.IntN(room), room)
	}
	return []byte(name + strings.Repeat("k", padding))
}

// useKey reads or writes a random key, and records the operation for the linearizability check.
func (c *client) useKey(ctx context.Context, conn connection) (err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	key := pick(c.rng, c.keys...)
	recorder := c.history.operations.Recorder(conn, c.number, pick(c.rng, kv.Strong, kv.Leader))
	n := c.rng.IntN(10)
	onlyReads := n < 4 || c.unknownWrites >= maxUnknownWrites
	switch {
	case onlyReads:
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
	if !onlyReads && err != nil && lincheck.MayHaveHappened(err) {
		c.unknownWrites++
	}
	return err
}

// updateOrCreate tests that a rejected update of a missing key is never executed later.
func (c *client) updateOrCreate(ctx context.Context, conn connection) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	key := c.newKey()
	_, err := conn.Txn(ctx, kv.Txn{Success: []kv.Op{{Kind: kv.OpPut, Key: key, Value: []byte(c.newValue()), IgnoreLease: true}}})
	if errors.Is(err, kv.ErrKeyNotFound) {
		// The update was rejected because the key is missing. Create the key now. If the cluster
		// wrongly executes the update later, it then succeeds, and the test detects it.
		_, err = kv.Put(ctx, conn, key, "created", kv.WithTTL(30*time.Second))
	}
	return err
}

// usePair either writes one value to the keys pair/a and pair/b in a transaction, or reads both
// keys with a random consistency level.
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
		c.report.fail("a read on %s %v", conn.name(), err)
	}
	if conn.process != nil { // a network client can change the member
		c.revisions[conn.process] = result.Revision
	}
	for _, k := range result.KVs {
		c.see(changeOf(k))
	}
	return nil
}

// checkPair checks a read of the keys pair/a and pair/b. The second argument is the revision of the
// previous read from the same member process.
func checkPair(result kv.RangeResult, previous kv.Revision) error {
	pair := result.KVs
	// The two keys are always written together, so they must have the same revision.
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

// expiringPrefix is the prefix of the keys that holdLease writes. Their TTL is at most four
// seconds.
const expiringPrefix = "lease/"

// expiryLimit is the time after the last client request within which all keys under expiringPrefix
// must expire.
const expiryLimit = 6 * time.Second

func (c *cluster) checkExpired() error {
	prefix := []byte(expiringPrefix)
	for _, p := range c.running() {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		result, err := p.node.Load().Range(ctx, kv.Range{Key: prefix, End: kv.Prefix(prefix)})
		cancel()
		if err != nil {
			return fmt.Errorf("read the expiring keys on %s: %w", p.machine.name, err)
		}
		if len(result.KVs) > 0 {
			return fmt.Errorf("the key %s has not expired %v after the last request", result.KVs[0].Key, c.scaled(expiryLimit))
		}
	}
	return nil
}

// holdLease writes a key with a TTL, or with a lease that it renews a few times. It then waits for
// the expiry.
func (c *client) holdLease(ctx context.Context, conn connection) error {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	ttl, renewed := time.Second+upTo(c.rng, 3*time.Second), time.Now()
	lifetime, renewals := kv.WithTTL(ttl), 0
	var lease kv.LeaseResult
	if pick(c.rng, false, true, true) {
		var err error
		if lease, err = conn.Grant(ctx, kv.Grant{TTL: ttl}); err != nil {
			return err
		}
		lifetime = kv.WithLease(lease.ID)
		renewals = c.rng.IntN(4)
	}
	key := fmt.Sprint(expiringPrefix, c.values.Add(1))
	if _, err := kv.Put(ctx, conn, key, "held", lifetime); err != nil {
		return err
	}
	pause := upTo(c.rng, ttl/2)
	if renewals > 0 && pick(c.rng, false, true) {
		// The leader lists the lease as expired while this renewal waits for its commit.
		commitTime := time.Since(renewed) / 2
		pause = time.Until(renewed.Add(ttl)) - upTo(c.rng, time.Millisecond+commitTime)
	}
	for ; sleep(ctx, pause); renewals-- {
		pause = upTo(c.rng, ttl/2)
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

// finishRound waits until all queued jobs are done, and reads the keys of all rounds so far on each
// member. It then waits until the watches have delivered the latest revision.
func (w *workload) finishRound() error {
	w.finishing.Store(true)
	err := await(recoveryLimit, func() error {
		running := w.running()
		if len(running) == 0 {
			return errors.New("no member runs")
		}
		return w.checkQueue(running[0].node.Load())
	})
	if err != nil {
		return fmt.Errorf("%v after the recovery: %w", recoveryLimit, err)
	}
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

// readEverywhere writes a key, and then reads it on all members at once. The aim is to catch a
// stale read from a leader that does not know yet that it was replaced. That state is so short that
// random reads would rarely hit it.
func (c *client) readEverywhere(ctx context.Context, conn connection) error {
	const key = "everywhere"
	writeCtx, cancel := context.WithTimeout(ctx, c.electionTimeout()) // a longer wait for a former leader would miss that time
	defer cancel()
	written, err := kv.Put(writeCtx, conn, key, c.newValue())
	if err != nil {
		return err
	}
	ctx, cancel = context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var readers sync.WaitGroup
	for _, p := range c.running() {
		member := connection{Store: p.node.Load(), history: c.history, process: p}
		level := pick(c.rng, kv.Strong, kv.Leader)
		read := pick(c.rng, member.Range, member.Range, member.rangeInTxn)
		readers.Go(func() {
			result, err := read(ctx, kv.Range{Key: []byte(key), Level: level})
			if err != nil {
				return
			}
			if err := checkCurrent(result, written.Revision); err != nil {
				c.report.fail("a read on %s at the level %v %v", member.name(), level, err)
			}
		})
	}
	readers.Wait()
	return nil
}

func checkCurrent(result kv.RangeResult, written kv.Revision) error {
	if len(result.KVs) == 0 || result.KVs[0].ModRevision < written {
		return fmt.Errorf("lacks the acknowledged write of revision %d", written)
	}
	return nil
}
