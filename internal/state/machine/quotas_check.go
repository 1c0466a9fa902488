package machine

import (
	"bytes"
	"math"
	"strconv"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// weight describes a key for quota accounting. weight.size is len(key) + len(value), or 0 if the
// key does not exist.
type weight struct {
	size  int64
	lease kv.LeaseID
}

func weightOf(r *mvcc.Record) weight {
	return weight{size: int64(len(r.Key) + len(r.Value)), lease: r.Lease}
}

// maxIdleBytes is extra space that each storage quota provides for idle queue workers, each of
// which stores a key while it waits for a job. Without the extra space, these keys could leave no
// room for new jobs.
const maxIdleBytes = 128 << 10

// isIdleWorker reports whether key is a lock key of an idle queue worker. The idle workers of a
// queue wait for a common lock, and each of them has one such key, which is attached to its lease.
func isIdleWorker(key []byte, lease kv.LeaseID) bool {
	return lease != 0 && bytes.HasSuffix(key, strconv.AppendInt([]byte(queuekey.Waiting+"/"), int64(lease), 16))
}

// growth is a change of the use of a quota.
type growth struct{ bytes, keys, idleBytes int64 }

// add adds the change of one key.
func (g *growth) add(key []byte, before, after weight) {
	count := func(w weight, sign int64) {
		if isIdleWorker(key, w.lease) {
			g.idleBytes += sign * w.size
			return
		}
		g.bytes += sign * w.size
		g.keys += sign * min(w.size, 1)
	}
	count(before, -1)
	count(after, 1)
}

// updateQuotaUse updates the usage of a quota after one of its keys has changed from before to
// after. It reports whether the key has a quota.
func (m *Machine) updateQuotaUse(key []byte, before, after weight) (hasQuota bool) {
	q := m.config.Load().quotas.of(key)
	if q == nil {
		return false
	}
	var g growth
	g.add(key, before, after)
	q.bytes.Add(g.bytes)
	q.keys.Add(g.keys)
	q.idleBytes.Add(g.idleBytes)
	return true
}

// Allowance states how far a transaction may exceed a quota. It exists because the workers of a
// queue must write keys to finish a job. Without an allowance, they could never empty a queue whose
// quota is full.
type Allowance uint8

const (
	// WithinQuota is the allowance of ordinary writes.
	WithinQuota Allowance = iota
	// StoresReason lets a queue worker exceed a quota to save the error text of a failed job. Usage
	// may grow to about twice the quota; see [quotaUse.exceeds].
	StoresReason
	// WorksOnJob lets a worker process jobs even if the queue has used up its storage quota. The
	// worker must write a lock key, which can be as large as the job. [quotaUse.exceeds] limits the
	// extra space.
	WorksOnJob
	// AnySize lets a write exceed a quota by any amount. It is for the writes of the cluster
	// itself, such as the results of health checks.
	AnySize
)

const claimKeys, claimBytes = 1000, 1 << 20

// admit returns an error if adding the keys and bytes in g would exceed the quota. The [Allowance]
// says how far this transaction may go over the limit.
func (q *quota) admit(g growth, a Allowance) error {
	if g.idleBytes > 0 && q.idleBytes.Load()+g.idleBytes > maxIdleBytes {
		return kv.Errorf(kv.ResourceExhausted, "%w: the locks named \"waiting\" in the prefix %q may use %d bytes",
			kv.ErrQuotaExceeded, q.prefix, maxIdleBytes)
	}
	for _, u := range [...]quotaUse{
		{unit: "keys", used: q.keys.Load(), added: g.keys, limit: q.maxKeys, initial: q.initial.keys, claims: claimKeys},
		{unit: "bytes", used: q.bytes.Load(), added: g.bytes, limit: q.maxBytes, initial: q.initial.bytes, claims: claimBytes},
	} {
		if u.exceeds(a) {
			return kv.Errorf(kv.ResourceExhausted, "%w: the prefix %q uses %d of %d %s, and this write needs %d more",
				kv.ErrQuotaExceeded, q.prefix, u.used, u.limit, u.unit, u.added)
		}
	}
	return nil
}

// quotaUse describes how a transaction affects one limit of a quota. That is either the limit on
// the number of keys or the limit on bytes.
type quotaUse struct {
	unit    string
	used    int64 // before the transaction
	added   int64 // by the transaction; can be negative
	limit   int64 // 0 means no limit
	initial int64 // the use when the quota was set
	claims  int64 // claimKeys or claimBytes
}

// exceeds reports whether the transaction would exceed the quota. Some writes may go above the
// quota; the [Allowance] says how far.
func (u *quotaUse) exceeds(a Allowance) bool {
	if u.limit <= 0 || u.added <= 0 {
		return false
	}
	full := max(u.limit, u.initial) // its multiples overflow only for a limit that is never reached
	allowed := u.limit
	switch a {
	case StoresReason:
		allowed = 2 * full
	case WorksOnJob:
		allowed = 3*full + u.claims
	case AnySize:
		allowed = math.MaxInt64
	}
	return u.used+u.added > max(u.limit, allowed)
}

// CheckUpload returns an error if t puts a value that can never fit into its key's quota. Call it
// before a large value is replicated in pieces, which would occupy memory on all members in vain.
// It skips transactions with comparisons, because their puts may not run.
func (m *Machine) CheckUpload(t *kv.Txn) error {
	if len(t.Compare) > 0 {
		return nil
	}
	for i := range t.Success {
		op := &t.Success[i]
		q := m.config.Load().quotas.of(op.Key)
		hasByteLimit := q != nil && q.maxBytes > 0
		if op.Kind != kv.OpPut || !hasByteLimit {
			continue
		}
		size := int64(len(op.Key) + len(op.Value))
		if size > max(q.maxBytes, q.bytes.Load()) {
			return q.admit(growth{bytes: size}, WithinQuota)
		}
	}
	return nil
}

// checkQuotas returns an error if the net change of the writes exceeds a quota. The store cannot
// roll a transaction back, so checkQuotas computes their effect beforehand.
func (m *Machine) checkQuotas(tx *mvcc.Tx, writes []*kv.Op) error {
	quotas := &m.config.Load().quotas
	for _, op := range writes {
		if op.Kind == kv.OpPut && quotas.of(op.Key) != nil {
			f := forecast{tx: tx, quotas: quotas, keys: map[string]weight{}, growth: map[*quota]growth{}}
			return f.check(writes, m.verdict.Allowance)
		}
	}
	return nil
}

// forecast contains the effect that the writes of a transaction will have on the quotas, computed
// before the writes are executed.
type forecast struct {
	tx     *mvcc.Tx
	quotas *prefixTable[quota]
	keys   map[string]weight // the new weights of the keys that the writes change
	growth map[*quota]growth
}

func (f *forecast) check(writes []*kv.Op, a Allowance) error {
	for i, op := range writes {
		switch {
		case op.Kind == kv.OpPut:
			f.put(op)
		case len(op.End) == 0:
			f.set(op.Key, weight{})
		default:
			f.deleteRange(op, writes[:i])
		}
	}
	for _, op := range writes {
		if q := f.quotas.of(op.Key); q != nil && op.Kind == kv.OpPut {
			if err := q.admit(f.growth[q], a); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *forecast) put(op *kv.Op) {
	w := weight{size: int64(len(op.Key) + len(op.Value)), lease: op.Lease}
	if op.IgnoreValue {
		w.size = max(f.get(op.Key).size, int64(len(op.Key)))
	}
	if op.IgnoreLease {
		w.lease = f.get(op.Key).lease
	}
	f.set(op.Key, w)
}

func (f *forecast) deleteRange(op *kv.Op, earlier []*kv.Op) {
	f.tx.Ascend(op.Key, op.End, func(r mvcc.Record) bool {
		f.set(r.Key, weight{})
		return true
	})
	for _, put := range earlier {
		if put.Kind == kv.OpPut && kv.InRange(put.Key, op.Key, op.End) {
			f.set(put.Key, weight{})
		}
	}
}

func (f *forecast) get(key []byte) weight {
	if w, ok := f.keys[string(key)]; ok {
		return w
	}
	r, _ := f.tx.Get(key)
	return weightOf(&r)
}

func (f *forecast) set(key []byte, w weight) {
	if q := f.quotas.of(key); q != nil {
		g := f.growth[q]
		g.add(key, f.get(key), w)
		f.growth[q] = g
		f.keys[string(key)] = w
	}
}
