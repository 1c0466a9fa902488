package simulator

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"time"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/machine"
	"github.com/concord-kv/concord/kv"
)

// keyVersion is the state of a key after a change.
type keyVersion struct {
	kv      kv.KeyValue
	deleted bool
}

// keyChange is a change of one key in a revision.
type keyChange struct {
	key string
	keyVersion
}

// modelLease is a lease in the model.
type modelLease struct {
	ttl         time.Duration
	deadline    kv.Time
	generation  uint64
	requestedAt int64 // virtual time of the holder's last successful request
}

type storedResult struct {
	seq    uint64
	result *kv.TxnResult
}

// clientRequests contains the results of one client's requests, ordered by sequence number. It
// keeps only the results of the last 64 sequence numbers. The results up to discardedSeq have been
// discarded.
type clientRequests struct {
	results      []storedResult
	discardedSeq uint64
}

// model is the reference model: a simple implementation of the store that follows the documentation
// of package kv. It retains all data and has no indexes. It applies each committed command once.
// The simulation compares every result of every member with the result of this model.
type model struct {
	revision, compacted kv.Revision
	now                 kv.Time
	level               uint32 // feature level
	keys                map[string]kv.KeyValue
	history             map[string][]keyVersion // by key, oldest version first
	changes             [][]keyChange           // by revision
	leases              map[kv.LeaseID]*modelLease
	uploads             map[machine.UploadID]map[int64]int64 // length of each piece, by upload and offset
	requests            map[[16]byte]*clientRequests
	auth                *auth.Tables        // package auth has its own model test
	quotas              map[string]kv.Quota // only the limits; the usage is computed from keys
	tokens              map[kv.TokenID]*modelToken
}

func newModel() *model {
	return &model{
		revision: 1, keys: map[string]kv.KeyValue{}, history: map[string][]keyVersion{},
		changes: make([][]keyChange, 2),
		leases:  map[kv.LeaseID]*modelLease{}, uploads: map[machine.UploadID]map[int64]int64{}, requests: map[[16]byte]*clientRequests{},
		auth: auth.New(), tokens: map[kv.TokenID]*modelToken{}, quotas: map[string]kv.Quota{},
	}
}

// modelTxn is a transaction that the reference model is executing, with the changes made so far.
type modelTxn struct {
	model    *model
	revision kv.Revision // revision of the changes
	written  map[string]keyVersion
	changes  []keyChange
}

func (txn *modelTxn) get(key string) (kv.KeyValue, bool) {
	if v, ok := txn.written[key]; ok {
		return v.kv, !v.deleted
	}
	k, ok := txn.model.keys[key]
	return k, ok
}

func (txn *modelTxn) set(key string, v keyVersion) {
	txn.written[key] = v
	txn.changes = append(txn.changes, keyChange{key, v})
}

// keys returns the existing keys of a range, in order.
func (txn *modelTxn) keys(key, end []byte) []string {
	var out []string
	for k := range txn.model.keys {
		if _, ok := txn.written[k]; !ok && kv.InRange([]byte(k), key, end) {
			out = append(out, k)
		}
	}
	for k, v := range txn.written {
		if !v.deleted && kv.InRange([]byte(k), key, end) {
			out = append(out, k)
		}
	}
	sort.Strings(out)
	return out
}

// txn executes a transaction, or returns the stored result if the request ID was already used. Pass
// complete=false if t needs a large value that was only partly uploaded.
func (m *model) txn(t *kv.Txn, complete bool) (*kv.TxnResult, error) {
	if t.ID.IsZero() {
		return m.runTxn(t, complete)
	}
	past := m.requests[t.ID.Client]
	if past == nil {
		past = &clientRequests{}
		m.requests[t.ID.Client] = past
	}
	for _, r := range past.results {
		if r.seq == t.ID.Seq {
			return r.result, nil
		}
	}
	if t.ID.Seq <= past.discardedSeq {
		return nil, kv.ErrRequestTooOld
	}
	res, err := m.runTxn(t, complete)
	if err != nil {
		return nil, err // failed transactions are not stored; a retry executes them again
	}
	past.results = append(past.results, storedResult{t.ID.Seq, res})
	slices.SortFunc(past.results, func(a, b storedResult) int { return cmp.Compare(a.seq, b.seq) })
	if highest := past.results[len(past.results)-1].seq; highest > 64 {
		past.discardedSeq = max(past.discardedSeq, highest-64)
	}
	past.results = slices.DeleteFunc(past.results, func(r storedResult) bool { return r.seq <= past.discardedSeq })
	return res, nil
}

func (m *model) runTxn(t *kv.Txn, complete bool) (*kv.TxnResult, error) {
	if !complete {
		return nil, machine.ErrUploadIncomplete
	}
	txn := &modelTxn{model: m, revision: m.revision + 1, written: map[string]keyVersion{}}
	res, err := txn.runTxn(t)
	if err != nil {
		return nil, err
	}
	if txn.exceedsQuota() {
		return nil, kv.ErrQuotaExceeded
	}
	m.commit(txn.changes)
	res.Header = m.header()
	return res, nil
}

// commit applies changes as a new revision. Without changes there is no new revision.
func (m *model) commit(changes []keyChange) {
	if len(changes) == 0 {
		return
	}
	m.revision++
	m.changes = append(m.changes, changes)
	for _, c := range changes {
		m.history[c.key] = append(m.history[c.key], c.keyVersion)
		if c.deleted {
			delete(m.keys, c.key)
		} else {
			m.keys[c.key] = c.kv
		}
	}
}

func (txn *modelTxn) runTxn(t *kv.Txn) (*kv.TxnResult, error) {
	holds := txn.conditionsHold(t.Compare)
	return txn.runBranch(t, holds)
}

func (txn *modelTxn) runBranch(t *kv.Txn, holds bool) (*kv.TxnResult, error) {
	res := &kv.TxnResult{Succeeded: holds}
	ops := t.Failure
	if holds {
		ops = t.Success
	}
	for i := range ops {
		r, err := txn.runOp(&ops[i])
		if err != nil {
			return nil, err
		}
		res.Ops = append(res.Ops, r)
	}
	return res, nil
}

func (txn *modelTxn) runOp(op *kv.Op) (kv.OpResult, error) {
	res := kv.OpResult{Kind: op.Kind}
	switch op.Kind {
	case kv.OpPut:
		return res, txn.put(op, &res)
	case kv.OpDelete:
		for _, k := range txn.keys(op.Key, op.End) {
			old, _ := txn.get(k)
			if op.PrevKV {
				res.Prev = append(res.Prev, old)
			}
			res.Deleted++
			txn.set(k, keyVersion{kv.KeyValue{Key: old.Key, ModRevision: txn.revision}, true})
		}
	case kv.OpRange:
		r := kv.RangeResult{}
		keys := txn.keys(op.Range.Key, op.Range.End)
		r.Count = int64(len(keys))
		for i, k := range keys {
			if op.Range.Limit > 0 && int64(i) >= op.Range.Limit {
				r.More = true
				break
			}
			item, _ := txn.get(k)
			r.KVs = append(r.KVs, item)
		}
		res.Range = &r
	case kv.OpTxn:
		r, err := txn.runTxn(op.Txn)
		if err != nil {
			return res, err
		}
		res.Txn = r
	}
	return res, nil
}

func (txn *modelTxn) put(op *kv.Op, res *kv.OpResult) error {
	old, exists := txn.get(string(op.Key))
	next := kv.KeyValue{Key: op.Key, Value: op.Value, CreateRevision: txn.revision, ModRevision: txn.revision, Version: 1, Lease: op.Lease}
	if exists {
		next.CreateRevision, next.Version = old.CreateRevision, old.Version+1
		if op.PrevKV {
			res.Prev = []kv.KeyValue{old}
		}
	}
	if op.TTL > 0 {
		next.Expires = cmp.Or(op.Expires, txn.model.now.Add(op.TTL))
	}
	if op.Lease != 0 && txn.model.leases[op.Lease] == nil {
		return kv.ErrLeaseNotFound
	}
	txn.set(string(op.Key), keyVersion{next, false})
	return nil
}

// conditionsHold evaluates the conditions against the state before the transaction.
func (txn *modelTxn) conditionsHold(conditions []kv.Compare) bool {
	for i := range conditions {
		c := &conditions[i]
		if len(c.End) == 0 {
			item := txn.model.keys[string(c.Key)]
			if !compare(c, item) {
				return false
			}
			continue
		}
		matched := false
		for k, item := range txn.model.keys {
			if kv.InRange([]byte(k), c.Key, c.End) {
				matched = true
				if !compare(c, item) {
					return false
				}
			}
		}
		if !matched && !compare(c, kv.KeyValue{}) {
			return false
		}
	}
	return true
}

func compare(c *kv.Compare, item kv.KeyValue) bool {
	var got int64
	switch c.Target {
	case kv.CompareVersion:
		got = item.Version
	case kv.CompareCreate:
		got = int64(item.CreateRevision)
	case kv.CompareMod:
		got = int64(item.ModRevision)
	case kv.CompareLease:
		got = int64(item.Lease)
	case kv.CompareValue:
		return item.Key != nil && relationHolds(c.Relation, bytes.Compare(item.Value, c.Value))
	}
	return relationHolds(c.Relation, cmp.Compare(got, c.Number))
}

func relationHolds(r kv.Relation, order int) bool {
	switch r {
	case kv.Equal:
		return order == 0
	case kv.Greater:
		return order > 0
	case kv.Less:
		return order < 0
	}
	return order != 0
}

// keyAt returns a key at a revision.
func (m *model) keyAt(key string, rev kv.Revision) (kv.KeyValue, bool) {
	h := m.history[key]
	i := sort.Search(len(h), func(i int) bool { return h[i].kv.ModRevision > rev })
	if i == 0 || h[i-1].deleted {
		return kv.KeyValue{}, false
	}
	return h[i-1].kv, true
}

func (m *model) rangeAt(key, end []byte, rev kv.Revision) []kv.KeyValue {
	var out []kv.KeyValue
	for k := range m.history {
		if item, ok := m.keyAt(k, rev); ok && kv.InRange([]byte(k), key, end) {
			out = append(out, item)
		}
	}
	sort.Slice(out, func(i, j int) bool { return bytes.Compare(out[i].Key, out[j].Key) < 0 })
	return out
}

// deleteKeys deletes keys in one revision, in the order of the keys.
func (m *model) deleteKeys(keys []string) {
	sort.Strings(keys)
	var changes []keyChange
	for _, k := range keys {
		if item, ok := m.keys[k]; ok {
			changes = append(changes, keyChange{k, keyVersion{kv.KeyValue{Key: item.Key, ModRevision: m.revision + 1}, true}})
		}
	}
	m.commit(changes)
}

// leaseKeys returns the keys of a lease, in order.
func (m *model) leaseKeys(id kv.LeaseID) []string {
	var keys []string
	for k, item := range m.keys {
		if item.Lease == id {
			keys = append(keys, k)
		}
	}
	sort.Strings(keys)
	return keys
}
