package machine

import (
	"math"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// sizeOf returns the bytes that a key counts. It is 0 only for a key that does not exist.
func sizeOf(r *mvcc.Record) int64 { return int64(len(r.Key) + len(r.Value)) }

// growth is a change of the use of a quota.
type growth struct{ bytes, keys int64 }

// add adds the change of one key between two sizes.
func (g *growth) add(before, after int64) {
	g.bytes += after - before
	g.keys += min(after, 1) - min(before, 1)
}

// account adds an executed change to the use of its quota, and reports whether the key has one.
func (m *Machine) account(key []byte, before, after int64) bool {
	q := m.config.Load().quotas.of(key)
	if q != nil {
		var g growth
		g.add(before, after)
		q.bytes.Add(g.bytes)
		q.keys.Add(g.keys)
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
			f := forecast{tx: tx, quotas: quotas, sizes: map[string]int64{}, growth: map[*quota]growth{}}
			return f.check(writes, m.verdict.Allowance)
		}
	}
	return nil
}

// forecast contains the effect of writes on the quotas.
type forecast struct {
	tx     *mvcc.Tx
	quotas *prefixTable[quota]
	sizes  map[string]int64 // of the changed keys
	growth map[*quota]growth
}

func (f *forecast) check(writes []*kv.Op, a Allowance) error {
	for i, op := range writes {
		switch {
		case op.Kind == kv.OpPut && op.IgnoreValue:
			f.set(op.Key, max(f.size(op.Key), int64(len(op.Key))))
		case op.Kind == kv.OpPut:
			f.set(op.Key, int64(len(op.Key)+len(op.Value)))
		case len(op.End) == 0:
			f.set(op.Key, 0)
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

func (f *forecast) deleteRange(op *kv.Op, earlier []*kv.Op) {
	f.tx.Ascend(op.Key, op.End, func(r mvcc.Record) bool {
		f.set(r.Key, 0)
		return true
	})
	for _, put := range earlier {
		if put.Kind == kv.OpPut && kv.InRange(put.Key, op.Key, op.End) {
			f.set(put.Key, 0)
		}
	}
}

func (f *forecast) size(key []byte) int64 {
	if size, ok := f.sizes[string(key)]; ok {
		return size
	}
	r, _ := f.tx.Get(key)
	return sizeOf(&r)
}

func (f *forecast) set(key []byte, size int64) {
	if q := f.quotas.of(key); q != nil {
		g := f.growth[q]
		g.add(f.size(key), size)
		f.growth[q], f.sizes[string(key)] = g, size
	}
}
