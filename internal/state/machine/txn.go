package machine

import (
	"bytes"
	"cmp"

	"github.com/concord-kv/concord/internal/layout/requestid"
	"github.com/concord-kv/concord/internal/layout/schemakey"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// runTxn applies a transaction. For a repeated request ID, it returns the retained result instead.
func (m *Machine) runTxn(d *decoder, k kind, flags byte) any {
	t := &m.txn
	t.ID = d.requestID(flags)
	if k == kindUploadTxn {
		d.upload = m.uploads.take(d.uploadID())
	}
	d.branches(t, 1)
	m.verdict = d.verdict(flags)
	defer clearTxn(t)
	if d.end() != nil {
		return nil
	}
	if m.access.caller.Restricted() {
		if err := m.authorizeTxn(t); err != nil {
			return err
		}
	}
	if t.ID.IsZero() || t.ReadOnly() {
		return m.runNewTxn(t, d.uploadIncomplete)
	}
	if requestid.IsFingerprint(t.ID.Seq) && m.Settings().Level >= Level4 {
		// Reject a request that reuses an ID with different content. Here, t.ID.Client is the
		// request's ID, and t.ID.Seq is a hash of its content; see package requestid.
		switch used := m.requests.highest(t.ID); {
		case used == 1:
			// This request first ran before the cluster was upgraded to feature level 4, so its
			// result was saved with sequence number
			// 1. Use the same number for the retry, so that the request does not run twice.
			t.ID.Seq = 1
		case used != 0 && used != t.ID.Seq:
			return requestid.ErrReused
		}
	}
	earlier, err := m.requests.find(t.ID, m.applied.time)
	switch {
	case err != nil:
		return err
	case earlier != nil:
		return earlier
	}
	result := m.runNewTxn(t, d.uploadIncomplete)
	// Retain only a successful result. A transaction that returned an error has changed nothing, so
	// the client may repeat it with the same request ID.
	if r, ok := result.(*kv.TxnResult); ok {
		m.requests.record(t.ID, m.applied.time, r, &m.applied.hash)
	}
	return result
}

// clearTxn clears t, so that t no longer refers to the memory of the encoded command.
func clearTxn(t *kv.Txn) {
	clear(t.Compare)
	clear(t.Success)
	clear(t.Failure)
}

func (m *Machine) runNewTxn(t *kv.Txn, uploadIncomplete bool) any {
	if uploadIncomplete {
		return ErrUploadIncomplete
	}
	if m.hasAlarms() {
		if err := m.alarmError(hasPut(t)); err != nil {
			return err
		}
	}
	tx := m.store.Begin()
	p := plan{
		txnReader: tx,
		revision:  m.store.Revision(),
		compacted: m.store.CompactRevision(),
		checkPut:  m.checkPut,
		outcomes:  m.outcomes[:0],
		writes:    m.writes[:0],
	}
	err := p.check(t)
	var overriding []*kv.Op
	var effect Effect
	if err == nil {
		effect, err = m.effectOf(t, &p, &m.access.caller)
	}
	if err == nil {
		overriding, err = m.checkSchemas(tx, t, &effect)
	}
	if err == nil {
		err = m.checkQuotas(tx, p.writes)
	}
	clear(p.writes)
	m.outcomes = p.outcomes
	m.writes = p.writes
	if err != nil {
		tx.Discard()
		return err
	}
	result := &kv.TxnResult{}
	x := execution{m: m, tx: tx, plan: &p, now: m.applied.time}
	x.txn(t, result)
	if tx.Changed() {
		m.commit(tx)
	} else {
		tx.Discard()
	}
	if effect.Changes != nil {
		m.setSchemas(effect.Schemas, effect.Changes, schemakey.AuditNote)
	}
	if overriding != nil {
		m.auditOverride(overriding, effect.Strict)
	}
	setHeaders(result, m.header())
	return result
}

// setHeaders sets the header of t and of its nested transactions. It does not change the results of
// reads, which have their own headers.
func setHeaders(t *kv.TxnResult, h kv.Header) {
	t.Header = h
	for i := range t.Ops {
		if nested := t.Ops[i].Txn; nested != nil {
			setHeaders(nested, h)
		}
	}
}

// txnReader reads the keys for a transaction. It is a *mvcc.Tx, or a viewReader for a
// read-only transaction.
type txnReader interface {
	Get(key []byte) (mvcc.Record, bool)
	Ascend(key, end []byte, yield func(mvcc.Record) bool)
	Range(r *kv.Range) (kv.RangeResult, error)
}

// plan is the first phase of a transaction: it selects the branches by evaluating the comparisons,
// and checks their operations. No key changes until all checks have succeeded.
type plan struct {
	txnReader
	revision, compacted kv.Revision
	// checkPut returns an error if a put cannot be applied. The function is nil for
	// read-only transactions.
	checkPut func(r txnReader, op *kv.Op) error
	// outcomes has one element for the transaction and one for each nested transaction, in the
	// order of execution. An element is true if all comparisons of that transaction hold.
	outcomes []bool
	// writes contains the puts and deletions of the transaction branches (success or failure) that
	// will run, in the order of execution.
	writes []*kv.Op
}

func (p *plan) check(t *kv.Txn) error {
	ops, succeeded := t.Success, true
	for i := range t.Compare {
		if !p.holds(&t.Compare[i]) {
			ops = t.Failure
			succeeded = false
			break
		}
	}
	p.outcomes = append(p.outcomes, succeeded)
	for i := range ops {
		var err error
		switch op := &ops[i]; op.Kind {
		case kv.OpPut:
			p.writes = append(p.writes, op)
			err = p.checkPut(p.txnReader, op)
		case kv.OpDelete:
			p.writes = append(p.writes, op)
			if len(op.End) == 0 {
				err = checkKey(op.Key)
			}
		case kv.OpRange:
			err = p.checkRevision(op.Range.Revision)
		case kv.OpTxn:
			err = p.check(op.Txn)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkRevision returns an error for a future or compacted revision. A compacted revision is an
// error even if its versions are still in memory, because members free them at different times.
func (p *plan) checkRevision(rev kv.Revision) error {
	switch {
	case rev > p.revision:
		return kv.ErrFutureRevision
	case rev > 0 && rev < p.compacted:
		return &kv.CompactedError{Compacted: p.compacted}
	}
	return nil
}

// holds reports whether a comparison is true. For a range, it must be true for each
// key; an empty range is evaluated like a missing key.
func (p *plan) holds(c *kv.Compare) bool {
	if len(c.End) == 0 {
		r, ok := p.Get(c.Key)
		return compare(c, &r, ok)
	}
	holds, found := true, false
	p.Ascend(c.Key, c.End, func(r mvcc.Record) bool {
		found = true
		holds = compare(c, &r, true)
		return holds
	})
	if !found {
		return compare(c, &mvcc.Record{}, false)
	}
	return holds
}

// compare evaluates the comparison c for a single key, whose stored state is r. For a missing key,
// the version, revisions and lease are 0, and every comparison of the value is false. This matches
// etcd (server/etcdserver/txn/txn.go, applyCompare).
func compare(c *kv.Compare, r *mvcc.Record, exists bool) bool {
	order := 0
	switch c.Target {
	case kv.CompareVersion:
		order = cmp.Compare(r.Version, c.Number)
	case kv.CompareCreate:
		order = cmp.Compare(int64(r.CreateRevision), c.Number)
	case kv.CompareMod:
		order = cmp.Compare(int64(r.ModRevision), c.Number)
	case kv.CompareLease:
		order = cmp.Compare(int64(r.Lease), c.Number)
	case kv.CompareValue:
		if !exists {
			return false
		}
		order = bytes.Compare(r.Value, c.Value)
	}
	switch c.Relation {
	case kv.Equal:
		return order == 0
	case kv.Greater:
		return order > 0
	case kv.Less:
		return order < 0
	default:
		return order != 0
	}
}

// execution is the second phase of a transaction: it runs the branches that a [plan] selected.
type execution struct {
	m           *Machine
	tx          *mvcc.Tx // nil for read-only transactions
	plan        *plan
	now         kv.Time
	nextOutcome int // index in plan.outcomes
}

func (x *execution) txn(t *kv.Txn, out *kv.TxnResult) {
	out.Succeeded = x.plan.outcomes[x.nextOutcome]
	x.nextOutcome++
	ops := t.Failure
	if out.Succeeded {
		ops = t.Success
	}
	if len(ops) == 0 {
		return
	}
	out.Ops = make([]kv.OpResult, len(ops))
	for i := range ops {
		x.op(&ops[i], &out.Ops[i])
	}
}

func (x *execution) op(op *kv.Op, out *kv.OpResult) {
	out.Kind = op.Kind
	switch op.Kind {
	case kv.OpPut:
		prev := x.m.put(x.tx, op)
		if op.PrevKV && prev.Version != 0 {
			out.Prev = []kv.KeyValue{prev.Clone()}
		}
	case kv.OpDelete:
		x.delete(op, out)
	case kv.OpRange:
		res, _ := x.plan.Range(op.Range) // the plan checked the only possible errors
		res.Time = x.now
		out.Range = &res
	case kv.OpTxn:
		out.Txn = &kv.TxnResult{}
		x.txn(op.Txn, out.Txn)
	}
}

func (x *execution) delete(op *kv.Op, out *kv.OpResult) {
	if len(op.End) == 0 {
		x.deleteKey(op.Key, op.PrevKV, out)
		return
	}
	for from, more := op.Key, true; more; {
		from, more = x.listKeys(from, op.End)
		for _, key := range x.m.keysToDelete {
			x.deleteKey(key, op.PrevKV, out)
		}
		clear(x.m.keysToDelete)
	}
}

// listKeys puts one batch of keys from the given range into Machine.keysToDelete. If keys remain,
// it returns the first of them, and true.
func (x *execution) listKeys(from, end []byte) (next []byte, more bool) {
	const batch = 1024 // a list of all keys could exceed the memory of a full member
	m := x.m
	m.keysToDelete = m.keysToDelete[:0]
	x.tx.Ascend(from, end, func(r mvcc.Record) bool {
		if len(m.keysToDelete) == batch {
			next = r.Key
			more = true
			return false
		}
		m.keysToDelete = append(m.keysToDelete, r.Key)
		return true
	})
	return next, more
}

// deleteKey deletes a key if it exists, and adds it to the result out.
func (x *execution) deleteKey(key []byte, wantPrev bool, out *kv.OpResult) {
	prev, existed := x.m.delete(x.tx, key)
	if !existed {
		return
	}
	out.Deleted++
	if wantPrev {
		out.Prev = append(out.Prev, prev.Clone())
	}
}
