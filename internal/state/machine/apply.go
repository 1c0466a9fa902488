package machine

import (
	"math"

	"github.com/concord-kv/concord/internal/state/auth"
	"github.com/concord-kv/concord/internal/state/mvcc"
	"github.com/concord-kv/concord/kv"
)

// maxKeyBytes is the maximum length of a stored key; see [kv.Limits].
const maxKeyBytes = 64 << 10

// run applies one command and returns its result. If wantResult is false, the result
// may be a nil pointer.
func (m *Machine) run(command []byte, wantResult bool) any {
	d := decoder{data: command}
	k, flags := kind(d.byte()), d.byte()
	if flags&^k.flags() != 0 {
		d.fail(errUnknown)
	}
	if flags&flagTrace != 0 {
		d.trace()
	}
	m.recorder.setAuthor(&d, flags)
	m.access.caller = auth.Subject{}
	if flags&callerFlags != 0 {
		if err := m.authorizeCommand(&d, k, flags); err != nil && d.err == nil {
			return err
		}
	}
	var result any
	switch {
	case d.err != nil:
	case k == kindPut:
		var op kv.Op
		d.put(&op)
		m.verdict = d.verdict(flags)
		if d.end() == nil && !d.uploadIncomplete {
			return m.runPut(&op, wantResult)
		}
	default:
		result = m.runOther(&d, k, flags)
	}
	if d.rejected != nil {
		return d.rejected
	}
	if d.err != nil || result == nil {
		m.panicCommandError(command, d.err)
	}
	return result
}

// runOther applies a command that is not a put. It returns nil if the command is invalid.
func (m *Machine) runOther(d *decoder, k kind, flags byte) any {
	switch k {
	case kindUploadPiece, kindGrant, kindRevoke, kindCompact:
		addsData := k == kindUploadPiece || k == kindGrant
		if err := m.alarmError(addsData); err != nil {
			return err
		}
	}
	switch k {
	case kindTxn, kindUploadTxn:
		return m.runTxn(d, k, flags)
	case kindUploadPiece:
		return m.runUploadPiece(d)
	case kindGrant:
		return m.runGrant(d)
	case kindKeepAlive:
		return m.runKeepAlive(d)
	case kindRevoke:
		return m.runRevoke(d)
	case kindCompact:
		return m.runCompact(d)
	case kindExpire:
		return m.runExpire(d)
	case kindSettings:
		return m.runSettings(d)
	case kindMembers:
		return m.runUpdateMember(d)
	case kindAlarm:
		return m.runAlarm(d)
	case kindDowngrade:
		return m.runDowngrade(d)
	case kindAuth:
		return m.runAuth(d)
	case kindLoginToken:
		return m.runLoginToken(d)
	case kindAccessToken:
		return m.runAccessToken(d)
	case kindSecretKeys:
		return m.runSecretKeys(d)
	case kindAuditNote:
		return m.runAuditNote(d)
	case kindTrust:
		return m.runTrust(d)
	case kindExternalLogin:
		return m.runExternalLogin(d)
	case kindExternalLogout:
		return m.runExternalLogout(d)
	case kindRetireKeys:
		return m.runRetireKeys(d)
	case kindTokenLimits:
		return m.runTokenLimits(d)
	case kindMachineToken:
		return m.runMachineToken(d)
	case kindBackupSchedule:
		return m.runBackupSchedule(d)
	case kindQuota:
		return m.runQuota(d)
	case kindSchema:
		return m.runSchema(d)
	case kindHistory:
		return m.runHistory(d)
	case kindPurge:
		return m.runPurge(d)
	}
	return nil
}

func (m *Machine) panicCommandError(command []byte, err error) {
	e := &CommandError{Index: m.applied.index, Reason: errUnknown.Error()}
	if len(command) > 0 {
		e.Kind = command[0]
	}
	if err != nil {
		e.Reason = err.Error()
	}
	panic(e)
}

// putResult is the result of a single put. The slice TxnResult.Ops points into the field ops, so it
// needs no allocation of its own.
type putResult struct {
	kv.TxnResult
	ops [1]kv.OpResult
}

// resultsPerAllocation is the length of the arrays that newPutResult allocates. If a
// caller retains one result, the whole array of 2 KiB remains in memory.
const resultsPerAllocation = 16

// newPutResult returns a new result for a put. To save allocations, several results share one
// array.
func (m *Machine) newPutResult(prev []kv.KeyValue) *putResult {
	var r *putResult
	if prev != nil {
		// Allocate a result that holds a previous value separately. Other results share an array,
		// which would keep this possibly large value in memory as long as any of them is in use.
		r = &putResult{}
	} else {
		if len(m.freeResults) == 0 {
			m.freeResults = make([]putResult, resultsPerAllocation)
		}
		r = &m.freeResults[0]
		m.freeResults = m.freeResults[1:]
	}
	r.ops[0] = kv.OpResult{Kind: kv.OpPut, Prev: prev}
	r.Ops = r.ops[:]
	return r
}

// runPut applies a single put without a request ID. It is the fast path of [Machine.runTxn].
func (m *Machine) runPut(op *kv.Op, wantResult bool) any {
	if err := m.alarmError(true); err != nil {
		return err
	}
	if m.access.caller.Restricted() {
		if err := m.authorizePut(op); err != nil {
			return err
		}
	}
	if m.config.Load().hasRule(op.Key) { // only a transaction checks quotas and schemas
		t := &m.txn
		t.Compare = t.Compare[:0]
		t.Success = append(t.Success[:0], *op)
		t.Failure = t.Failure[:0]
		result := m.runNewTxn(t, false)
		clearTxn(t)
		return result
	}
	tx := m.store.Begin()
	if err := m.checkPut(tx, op); err != nil {
		tx.Discard()
		return err
	}
	replaced := m.put(tx, op)
	var prev []kv.KeyValue
	if wantResult && op.PrevKV && replaced.Version != 0 {
		prev = []kv.KeyValue{replaced.Clone()}
	}
	revision := m.commit(tx)
	if !wantResult {
		return (*kv.TxnResult)(nil)
	}
	result := m.newPutResult(prev)
	result.Header = kv.Header{Revision: revision, Time: m.applied.time}
	result.Succeeded = true
	return &result.TxnResult
}

// checkPut returns an error if op cannot be applied. The API layer has already checked
// all limits. checkPut repeats only the checks on which the store relies.
func (m *Machine) checkPut(r txnReader, op *kv.Op) error {
	if err := checkKey(op.Key); err != nil {
		return err
	}
	if op.Lease != 0 && !m.leaseExists(op.Lease) {
		return kv.ErrLeaseNotFound
	}
	if op.IgnoreValue || op.IgnoreLease {
		if _, ok := r.Get(op.Key); !ok {
			return kv.ErrKeyNotFound
		}
	}
	return nil
}

func checkKey(key []byte) error {
	switch n := len(key); {
	case n == 0:
		return kv.ErrEmptyKey
	case n > maxKeyBytes:
		return kv.ErrKeyTooLarge
	}
	return nil
}

// put executes a put that checkPut has validated, and returns the previous version of the key.
func (m *Machine) put(tx *mvcc.Tx, op *kv.Op) mvcc.Record {
	value := op.Value
	id := op.Lease
	expires := expiryOf(op, m.applied.time)
	if op.IgnoreValue || op.IgnoreLease {
		old, _ := tx.Get(op.Key)
		if op.IgnoreValue {
			value = old.Value
		}
		if op.IgnoreLease {
			id = old.Lease
		}
	}
	record, prev := tx.Put(op.Key, value, id, expires)
	m.notePut(op.Key)
	hasQuota := m.updateQuotaUse(op.Key, weightOf(&prev), weightOf(&record))
	m.recorder.notePut(&record.KeyValue, &prev.KeyValue, hasQuota)
	m.updateLeaseTable(op.Key, &prev, id, expires)
	m.applied.writtenBytes += int64(len(op.Key)+len(value)) + recordOverhead
	m.applied.hash.put(op.Key, value, &record.KeyValue)
	return prev
}

// expiryOf returns when the key of a put expires, or 0 if it does not.
func expiryOf(put *kv.Op, now kv.Time) kv.Time {
	switch {
	case put.TTL <= 0:
		return 0
	case put.Expires != 0:
		return min(put.Expires, now.Add(kv.MaxTTL))
	}
	return now.Add(put.TTL)
}

// updateLeaseTable records the new lease and expiry time of a key whose old version is prev.
func (m *Machine) updateLeaseTable(key []byte, prev *mvcc.Record, id kv.LeaseID, expires kv.Time) {
	if prev.Lease == id && prev.Expires == expires {
		return
	}
	m.lock()
	if leases := m.shared.leases; prev.Lease != id {
		if prev.Lease != 0 {
			leases.Detach(prev.Lease, key)
		}
		if id != 0 {
			leases.Attach(id, key)
		}
	}
	m.shared.leases.SetTTL(key, prev.Expires, expires)
}

// delete deletes a key if it exists, and returns its last version.
func (m *Machine) delete(tx *mvcc.Tx, key []byte) (prev mvcc.Record, existed bool) {
	prev, existed = tx.Delete(key)
	if existed {
		hasQuota := m.updateQuotaUse(key, weightOf(&prev), weight{})
		m.recorder.noteDelete(&prev.KeyValue, hasQuota)
		m.updateLeaseTable(key, &prev, 0, 0)
		m.applied.writtenBytes += int64(len(key)) + recordOverhead
		m.applied.hash.bytes(key)
		m.applied.hash.mix(uint64(tx.Revision()), uint64(prev.ModRevision))
	}
	return prev, existed
}

// deleteListedKeys deletes the keys in m.keysToDelete in one transaction, and clears the list.
func (m *Machine) deleteListedKeys() {
	tx := m.store.Begin()
	for _, key := range m.keysToDelete {
		m.delete(tx, key)
	}
	if tx.Changed() {
		m.commit(tx)
	} else {
		tx.Discard()
	}
	clear(m.keysToDelete)
}

func (m *Machine) runCompact(d *decoder) any {
	rev := kv.Revision(d.atMost(math.MaxInt64, errNegative))
	if d.end() != nil {
		return nil
	}
	switch compacted := m.store.CompactRevision(); {
	case rev <= compacted:
		return &kv.CompactedError{Compacted: compacted}
	case rev > m.store.Revision():
		return kv.ErrFutureRevision
	}
	m.auditCompaction(rev)
	m.retainChanges()
	m.store.SetCompacted(rev)
	m.lock()
	m.shared.history.dropBefore(rev)
	m.applied.hash.mix(uint64(rev), uint64(kindCompact))
	return m.headerResult()
}
