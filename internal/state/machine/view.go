package machine

import (
	"errors"
	"iter"
	"slices"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/lease"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// View is an immutable view of the keys and their history. Opening it takes constant time, and it
// blocks no other goroutine. It must be closed exactly once. Leases are not frozen: a View always
// returns their current state.
type View struct {
	m      *Machine
	keys   mvcc.View
	time   kv.Time
	caller auth.Subject // the zero Subject, except for [Machine.ViewAs]
}

// View returns a view of the keys after the last applied entry. Any goroutine may call it.
func (m *Machine) View() View {
	// Read the time before opening the view of the keys. A time that is read afterwards could be
	// past the expiry of a key that is still in the view. An earlier time only makes TTLs appear
	// slightly too long.
	now := kv.Time(m.clusterTime.Load())
	m.lockKeys()
	keys := m.store.View()
	m.storeMu.RUnlock()
	return View{m: m, keys: keys, time: now}
}

// Close releases the view.
func (v View) Close() { v.keys.Close() }

// Header returns the revision and the cluster time of the view.
func (v View) Header() kv.Header { return kv.Header{Revision: v.keys.Revision(), Time: v.time} }

// CompactRevision returns the oldest revision that the view can read.
func (v View) CompactRevision() kv.Revision { return v.keys.CompactRevision() }

// Range reads a range of keys. It returns [kv.ErrFutureRevision] or
// [*kv.CompactedError] for a revision that the view does not contain.
func (v View) Range(r *kv.Range) (kv.RangeResult, error) {
	if err := v.AuthorizeRange(r.Key, r.End); err != nil {
		return kv.RangeResult{}, err
	}
	res, err := v.keys.Range(r)
	res.Time = v.time
	return res, err
}

// Changes yields the events in the revisions [from, to] that match w; see [mvcc.View.Changes].
func (v View) Changes(
	from, to kv.Revision, w *kv.WatchRequest, limit mvcc.ChangeLimit, yield func(rev kv.Revision, ev kv.Event) bool,
) error {
	if err := v.AuthorizeWatch(w); err != nil {
		return err
	}
	return v.keys.Changes(from, to, w, limit, yield)
}

// SharedChanges is like Changes, but does not copy each event for each caller. Several callers can
// receive the same event.
func (v View) SharedChanges(from, to kv.Revision, w *kv.WatchRequest, limit mvcc.ChangeLimit, yield func(*kv.SharedEvent) bool) error {
	if err := v.AuthorizeWatch(w); err != nil {
		return err
	}
	return v.keys.SharedChanges(from, to, w, limit, yield)
}

// Txn runs a read-only transaction; see [kv.Txn.ReadOnly]. It can call t.Reserve several times.
// Each call passes the total size of all results so far.
func (v View) Txn(t *kv.Txn) (kv.TxnResult, error) {
	if !t.ReadOnly() {
		return kv.TxnResult{}, kv.Errorf(kv.InvalidArgument, "cannot write in a read-only transaction")
	}
	if err := v.AuthorizeTxn(t); err != nil {
		return kv.TxnResult{}, err
	}
	reader := &viewReader{View: v.keys, reserve: t.Reserve}
	p := plan{txnReader: reader, revision: v.keys.Revision(), compacted: v.keys.CompactRevision()}
	if err := p.check(t); err != nil {
		return kv.TxnResult{}, err
	}
	result := kv.TxnResult{}
	x := execution{plan: &p, now: v.time}
	x.txn(t, &result)
	if reader.err != nil {
		return kv.TxnResult{}, reader.err
	}
	setHeaders(&result, v.Header())
	return result, nil
}

type viewReader struct {
	mvcc.View
	reserve func(bytes int64) error // kv.Txn.Reserve; can be nil

	total, reserved int64 // size of all results, and the size for which reserve was called
	err             error // first error of reserve
}

// minReserve is a size in bytes. A transaction reserves memory for its result, with
// [kv.Txn.Reserve], only if the result is larger than this.
const minReserve = 16 << 10

func (r *viewReader) Range(q *kv.Range) (kv.RangeResult, error) {
	if r.err != nil {
		return kv.RangeResult{}, r.err
	}
	if r.reserve == nil {
		return r.View.Range(q)
	}
	limited, counted := *q, false
	limited.Reserve = func(bytes int64) error {
		counted = true
		return r.add(bytes)
	}
	res, err := r.View.Range(&limited)
	if err == nil && !counted {
		err = r.add(memoryOf(res.KVs))
	}
	return res, err
}

// add counts the bytes of one more result, and reserves memory for the total.
func (r *viewReader) add(bytes int64) error {
	r.total += bytes
	// Reserve more memory only when the total has grown well beyond the reserved amount. This
	// avoids a call of r.reserve for each small result.
	if r.total > r.reserved+max(minReserve, r.reserved/8) {
		r.err = r.reserve(r.total)
		r.reserved = r.total
	}
	return r.err
}

func (r *viewReader) Get(key []byte) (mvcc.Record, bool) {
	k, ok := r.View.Get(key, 0)
	return mvcc.Record{KeyValue: k}, ok
}

func (r *viewReader) Ascend(key, end []byte, yield func(mvcc.Record) bool) {
	const pageSize = 100
	for {
		res, err := r.View.Range(&kv.Range{Key: key, End: end, Limit: pageSize})
		if err != nil {
			return // impossible at the view's own revision
		}
		for _, k := range res.KVs {
			if !yield(mvcc.Record{KeyValue: k}) {
				return
			}
		}
		if !res.More {
			return
		}
		key = append(slices.Clone(res.KVs[len(res.KVs)-1].Key), 0)
	}
}

// ReserveResult reserves memory for the estimated result of a write transaction, by calling
// t.Reserve. Call it before the transaction runs, because the result's size cannot be limited
// later.
func (v View) ReserveResult(t *kv.Txn) error {
	if t.Reserve == nil {
		return nil
	}
	if size := v.resultBytes(t.Success) + v.resultBytes(t.Failure); size > 0 {
		return t.Reserve(size)
	}
	return nil
}

// errNotCopied stops [mvcc.View.Range] after it has computed the size of the result and before it
// copies any keys.
var errNotCopied = errors.New("not copied")

// resultBytes returns the total size of the keys and values that ops would return in this view.
func (v View) resultBytes(ops []kv.Op) (total int64) {
	count := func(q kv.Range) {
		q.Reserve = func(n int64) error {
			total += n
			return errNotCopied
		}
		res, _ := v.keys.Range(&q) // after another error, the transaction returns nothing for q
		total += memoryOf(res.KVs)
	}
	for i := range ops {
		switch op := &ops[i]; {
		case op.Kind == kv.OpRange:
			count(*op.Range)
		case op.Kind == kv.OpTxn:
			total += v.resultBytes(op.Txn.Success) + v.resultBytes(op.Txn.Failure)
		case op.PrevKV:
			count(kv.Range{Key: op.Key, End: op.End})
		}
	}
	return total
}

func memoryOf(kvs []kv.KeyValue) int64 {
	const perKey = 128
	size := int64(perKey * (1 + len(kvs)))
	for i := range kvs {
		size += int64(len(kvs[i].Key) + len(kvs[i].Value))
	}
	return size
}

// TimeToLive returns the remaining time of a lease, and its keys if keys is true. It
// returns [kv.ErrLeaseNotFound] if the lease does not exist.
func (v View) TimeToLive(id kv.LeaseID, keys bool) (kv.LeaseResult, error) {
	if err := v.caller.CheckRight(kv.AnyUser); err != nil {
		return kv.LeaseResult{}, err
	}
	m := v.m
	m.mu.Lock()
	leases, now := m.shared.leases, m.shared.published.time
	l, ok := leases.Get(id)
	h := kv.Header{Revision: m.store.Revision(), Time: now}
	if ok && keys {
		leases = leases.Copy() // so that Apply does not wait while many keys are read
	}
	m.mu.Unlock()
	if !ok {
		return kv.LeaseResult{}, kv.ErrLeaseNotFound
	}
	res := kv.LeaseResult{Header: h, ID: id, TTL: l.Duration(), Left: l.Remaining(now), Creator: l.Creator}
	if keys {
		if err := v.authorizeLeases(leases, id); err != nil {
			return kv.LeaseResult{}, err
		}
		for key := range leases.Keys(id) {
			res.Keys = append(res.Keys, slices.Clone(key))
		}
	}
	return res, nil
}

// Leases returns the IDs of all leases, sorted.
func (v View) Leases() (kv.LeasesResult, error) {
	if err := v.caller.CheckRight(kv.AnyUser); err != nil {
		return kv.LeasesResult{}, err
	}
	m := v.m
	m.mu.Lock()
	leases := m.shared.leases.Copy()
	h := kv.Header{Revision: m.store.Revision(), Time: m.shared.published.time}
	m.mu.Unlock()
	res := kv.LeasesResult{Header: h, IDs: make([]kv.LeaseID, 0, leases.Len())}
	for l := range leases.All() {
		res.IDs = append(res.IDs, l.ID)
	}
	if err := v.authorizeLeases(leases, res.IDs...); err != nil {
		return kv.LeasesResult{}, err
	}
	return res, nil
}

// Get reads the latest version of one key. It is faster than a read through a view.
func (m *Machine) Get(key []byte) (k kv.KeyValue, ok bool) {
	m.lockKeys()
	k, ok = m.store.Get(key)
	m.storeMu.RUnlock()
	return k, ok
}

// Watch registers a watcher; see [mvcc.Hub.Register]. The caller must close w.
//
// The returned channel is closed when a snapshot replaces the state. The caller must then close w
// and register a new watcher, because w receives no more events.
func (m *Machine) Watch(w *mvcc.Watcher, r *kv.WatchRequest, waker mvcc.Waker) (replaced <-chan struct{}) {
	m.storeMu.RLock()
	defer m.storeMu.RUnlock()
	m.store.Hub().Register(w, r, waker)
	return m.storeReplaced
}

// StateReplaced returns a channel that is closed when a snapshot replaces the current state.
func (m *Machine) StateReplaced() <-chan struct{} {
	m.storeMu.RLock()
	defer m.storeMu.RUnlock()
	return m.storeReplaced
}

// NotifiedRevision returns the revision up to which all watchers were notified.
func (m *Machine) NotifiedRevision() kv.Revision {
	m.storeMu.RLock()
	defer m.storeMu.RUnlock()
	return m.store.Hub().NotifiedRevision()
}

// StoreView returns a consistent view of the whole state, in nearly constant time. The
// caller must close it. Any goroutine may call it.
func (m *Machine) StoreView() kv.StoreView {
	m.lockKeys()
	m.mu.Lock() // a command that changes keys and leases holds mu until both are changed
	keys := m.store.View()
	leases, applied := m.shared.leases.Copy(), m.shared.published
	m.mu.Unlock()
	m.storeMu.RUnlock()
	c := m.config.Load()
	h := kv.Header{Revision: keys.Revision(), Time: applied.time}
	return kv.StoreView{
		Header: h, Cluster: c.cluster, Index: applied.index, Term: applied.term, Compacted: keys.CompactRevision(),
		Members: m.Members(), Removed: slices.Clone(c.removed), Alarms: slices.Clone(c.alarms), Downgrade: c.downgrade,
		Auth: m.AuthTables().View(), Leases: leaseResults(leases, h),
		Versions: keys.History, Range: keys.Range, Close: keys.Close,
	}
}

func leaseResults(leases *lease.Table, h kv.Header) iter.Seq[kv.LeaseResult] {
	return func(yield func(kv.LeaseResult) bool) {
		for l := range leases.All() {
			if !yield(kv.LeaseResult{Header: h, ID: l.ID, TTL: l.Duration(), Left: l.Remaining(h.Time)}) {
				return
			}
		}
	}
}
