package machine

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"sync/atomic"

	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// Quotas need feature level 3. A command without limits removes the quota. A snapshot does not
// contain how much of a quota is in use; a member computes this from the keys when it restores the
// snapshot.
//
//	command = prefix limit limit                         bytes and keys
//	limit   = changed (1 byte) [number]
//	section = n (prefix maxBytes maxKeys initialBytes initialKeys)… history    see history_quotas.go

type quota struct {
	prefix            string
	maxBytes, maxKeys int64
	initial           growth // the use when the quota was set
	// These counters are the current usage of the quota. Only the goroutine that applies entries
	// writes them; any goroutine may read them.
	bytes, keys, idleBytes atomic.Int64
}

func (q *quota) export() kv.Quota {
	return kv.Quota{Prefix: q.prefix, MaxBytes: q.maxBytes, MaxKeys: q.maxKeys, Bytes: q.bytes.Load(), Keys: q.keys.Load()}
}

// Quotas returns all quotas with their current usage, sorted by prefix.
func (m *Machine) Quotas() (all []kv.Quota) {
	for _, q := range m.config.Load().quotas.rules {
		all = append(all, q.export())
	}
	return all
}

// QuotaOf finds the largest value that t puts into a prefix with a quota, and returns this prefix.
// It returns "" if t has no such put.
func (m *Machine) QuotaOf(t *kv.Txn) (prefix string) {
	quotas := &m.config.Load().quotas
	if quotas.filter == nil { // there are no quotas
		return ""
	}
	largest := -1
	EachWrite(t, func(op *kv.Op) {
		if q := quotas.of(op.Key); q != nil && op.Kind == kv.OpPut && len(op.Value) > largest {
			prefix = q.prefix
			largest = len(op.Value)
		}
	})
	return prefix
}

// count sets the use of q from the keys of a store.
func (q *quota) count(store *mvcc.Store) (total growth) {
	tx := store.Begin()
	tx.Ascend([]byte(q.prefix), kv.Prefix([]byte(q.prefix)), func(r mvcc.Record) bool {
		total.add(r.Key, weight{}, weightOf(&r))
		return true
	})
	tx.Discard()
	q.bytes.Store(total.bytes)
	q.idleBytes.Store(total.idleBytes)
	q.keys.Store(total.keys)
	return total
}

// EncodeQuota encodes a command that sets a quota, whose result is a *kv.Quota. If both limits of c
// are nil, the command removes the quota.
func EncodeQuota(dst []byte, c *kv.QuotaChange) []byte {
	dst = appendBytes(append(dst, byte(kindQuota), 0), c.Prefix)
	for _, limit := range [...]*int64{c.MaxBytes, c.MaxKeys} {
		dst = append(dst, boolByte(limit != nil))
		if limit != nil {
			dst = binary.AppendUvarint(dst, uint64(*limit))
		}
	}
	return dst
}

// ErrNoQuotaLimit is returned for a change that would leave a quota with neither a limit on bytes
// nor a limit on keys.
var ErrNoQuotaLimit = kv.Errorf(kv.InvalidArgument, "a quota needs a limit above 0 for bytes or for keys; 0 means no limit")

func (m *Machine) runQuota(d *decoder) any {
	c := *m.config.Load()
	next := &quota{prefix: string(d.bytes())}
	remove := true
	old := c.quotas.get(next.prefix)
	if old != nil {
		next.maxBytes = old.maxBytes
		next.maxKeys = old.maxKeys
	}
	for _, limit := range [...]*int64{&next.maxBytes, &next.maxKeys} {
		if d.byte() == 1 {
			*limit = d.atMost(math.MaxInt64, errNegative)
			remove = false
		}
	}
	if d.end() != nil {
		return nil
	}
	if err := m.requireLevel(Level3, "a quota"); err != nil {
		return err
	}
	action := "quota set"
	err := c.quotas.admit(next.prefix, "quota", kv.MaxQuotas)
	switch {
	case remove && old == nil:
		return kv.ErrQuotaNotFound
	case remove:
		action = "quota remove"
		c.quotas = c.quotas.with(next.prefix, nil)
	case err != nil:
		return err
	case next.maxBytes == 0 && next.maxKeys == 0:
		return ErrNoQuotaLimit
	default:
		next.initial = next.count(m.store)
		c.quotas = c.quotas.with(next.prefix, next)
	}
	m.setConfig(&c)
	if remove || old == nil {
		m.noteQuotaPeriod(next.prefix, remove)
	}
	m.applied.hash.bytes([]byte(action + next.prefix))
	m.applied.hash.mix(uint64(next.maxBytes), uint64(next.maxKeys))
	m.audit(action, next.prefix, next.describe())
	return new(next.export())
}

func (q *quota) describe() string {
	var limits []string
	if q.maxBytes > 0 {
		limits = append(limits, fmt.Sprint("max bytes ", q.maxBytes))
	}
	if q.maxKeys > 0 {
		limits = append(limits, fmt.Sprint("max keys ", q.maxKeys))
	}
	return strings.Join(limits, ", ")
}

func (c *stateSnapshot) writeQuotas(s *sectionWriter) {
	c.config.quotas.write(s, func(q *quota) {
		for _, n := range [...]int64{q.maxBytes, q.maxKeys, q.initial.bytes, q.initial.keys} {
			s.uint(uint64(n))
		}
	})
	c.writeQuotaHistory(s)
}

func (c *stateSnapshot) readQuotas(s *sectionReader) {
	c.config.quotas = readPrefixTable(s, kv.MaxQuotas, func(prefix string) *quota {
		return &quota{prefix: prefix, maxBytes: s.int(), maxKeys: s.int(), initial: growth{bytes: s.int(), keys: s.int()}}
	})
	c.readQuotaHistory(s)
}
