package machine

import (
	"bytes"
	"math"
	"strconv"

	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// weight contains the properties of a key that count. size is 0 only for a key that does not exist.
type weight struct {
	size  int64
	lease kv.LeaseID
}

func weightOf(r *mvcc.Record) weight { return weight{int64(len(r.Key) + len(r.Value)), r.Lease} }

// maxIdleBytes limits the keys of idle queue workers in one prefix. They are counted apart from the use of the quota,
// because they would otherwise take the room of the jobs for which they wait.
const maxIdleBytes = 128 << 10

// isIdleWorker reports whether key belongs to the lock for which the idle workers of a queue wait.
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

// account adds an executed change to the use of its quota, and reports whether the key has one.
func (m *Machine) account(key []byte, before, after weight) bool {
	q := m.config.Load().quotas.of(key)
	if q != nil {
		var g growth
		g.add(key, before, after)
		q.bytes.Add(g.bytes)
		q.keys.Add(g.keys)
		q.idleBytes.Add(g.idleBytes)
	}
	return q != nil
}

// Allowance states how far a transaction may exceed a quota. A queue can only be emptied with further writes.
type Allowance uint8

const (
	// WithinQuota is the allowance of ordinary writes.
	WithinQuota Allowance = iota
	// StoresReason permits twice the limit, or twice the use at the time when the quota was set. Workers omit the reason
	// of a failure that does not fit.
	StoresReason
	// WorksOnJob permits three times that limit or use, because each job can also have an empty claim of its own size during a
	// delay. claimKeys and claimBytes are added for the running jobs.
	WorksOnJob
	// AnySize is for the writes of the cluster itself, such as the results of health checks.
	AnySize
)

const claimKeys, claimBytes = 1000, 1 << 20

// admit returns an error if g increases a use beyond the allowance.
func (q *quota) admit(g growth, a Allowance) error {
	if g.idleBytes > 0 && q.idleBytes.Load()+g.idleBytes > maxIdleBytes {
		return kv.Errorf(kv.ResourceExhausted, "%w: the locks named \"waiting\" in the prefix %q may use %d bytes",
			kv.ErrQuotaExceeded, q.prefix, maxIdleBytes)
	}
	for _, x := range [...]struct {
		unit                                string
		used, added, limit, initial, claims int64
	}{
		{"keys", q.keys.Load(), g.keys, q.maxKeys, q.initial.keys, claimKeys},
		{"bytes", q.bytes.Load(), g.bytes, q.maxBytes, q.initial.bytes, claimBytes},
	} {
		full := max(x.limit, x.initial) // its multiples overflow only for a limit that is never reached
		allowed := [...]int64{WithinQuota: x.limit, StoresReason: 2 * full, WorksOnJob: 3*full + x.claims, AnySize: math.MaxInt64}[a]
		if x.limit > 0 && x.added > 0 && x.used+x.added > max(x.limit, allowed) {
			return kv.Errorf(kv.ResourceExhausted, "%w: the prefix %q uses %d of %d %s, and this write needs %d more",
				kv.ErrQuotaExceeded, q.prefix, x.used, x.limit, x.unit, x.added)
		}
	}
	return nil
}

// CheckUpload returns an error if t certainly executes a put whose value can never fit into its quota. Such a
// value would otherwise take the memory of all members until its upload is complete.
func (m *Machine) CheckUpload(t *kv.Txn) error {
	for i := range t.Success {
		op := &t.Success[i]
		q, size := m.config.Load().quotas.of(op.Key), int64(len(op.Key)+len(op.Value))
		if len(t.Compare) == 0 && op.Kind == kv.OpPut && q != nil && q.maxBytes > 0 && size > max(q.maxBytes, q.bytes.Load()) {
			return q.admit(growth{bytes: size}, WithinQuota)
		}
	}
	return nil
}

// checkQuotas returns an error if the net change of the writes exceeds a quota. The store cannot roll a transaction
// back, so checkQuotas computes their effect beforehand.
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

// forecast contains the effect of writes on the quotas.
type forecast struct {
	tx     *mvcc.Tx
	quotas *prefixTable[quota]
	keys   map[string]weight // those that have changed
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
	w := weight{int64(len(op.Key) + len(op.Value)), op.Lease}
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
		f.growth[q], f.keys[string(key)] = g, w
	}
}
