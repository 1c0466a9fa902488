package queuekey

import (
	"bytes"
	"slices"

	"github.com/concord-kv/concord/kv"
)

// Step is what a worker's transaction does with an existing job.
type Step int

const (
	// NoStep is any other transaction, such as one that adds a job.
	NoStep Step = iota
	// ClaimJob creates the claim of a job, and writes the job again with the value that it has.
	ClaimJob
	// EndJob deletes a job. It can store a copy under another key: a later entry or a dead letter.
	EndJob
	// ReplaceClaim only overwrites an existing claim, which delays the job in its place.
	ReplaceClaim
)

// These constants limit what the transaction of a step may contain besides the job itself.
const (
	// textBytes allows for the worker's name, and for the reason why the job has failed.
	textBytes = 4 << 10
	// keyCopies estimates the size of all keys, as a multiple of the key of the claim.
	keyCopies = 16
)

// Work describes the transaction of a worker.
type Work struct {
	Step Step
	// Job is the key of the job. It is set only for ClaimJob and EndJob.
	Job []byte
	// StoresReason is true if the transaction stores text that the queue can do without.
	StoresReason bool

	overhead int64 // the permitted bytes besides the job
}

// Classify recognizes the transactions without which workers cannot empty a queue. A member accepts
// them although its memory or a quota is full.
//
// The first comparison of such a transaction is that of the claim, and only its success branch has
// puts. Workers of 0.8.0 send these shapes, so Classify must keep accepting them.
func Classify(t *kv.Txn) Work {
	comparesClaim := len(t.Compare) > 0 && bytes.Contains(t.Compare[0].Key, []byte(Claims))
	if !comparesClaim || slices.ContainsFunc(t.Failure, puts) {
		return Work{}
	}
	step, job := stepOf(t)
	if step == NoStep {
		return Work{}
	}
	return Work{
		Step: step, Job: job, StoresReason: slices.ContainsFunc(t.Success, storesReason),
		overhead: textBytes + keyCopies*int64(len(t.Compare[0].Key)),
	}
}

// Memory returns the bytes that the step can add to a member. txnSize is the size of the
// transaction, and jobSize that of the value of w.Job, or 0. ok is false if the transaction is too
// large for its step, so that other data cannot pass a limit as the work on a job.
func (w Work) Memory(txnSize, jobSize int64) (needed int64, ok bool) {
	if w.Step == NoStep {
		return 0, false
	}
	maxSize := w.overhead
	if w.Step == EndJob { // the transaction can contain a copy of the job
		maxSize += jobSize
	}
	return jobSize + w.overhead, txnSize <= maxSize
}

func stepOf(t *kv.Txn) (_ Step, job []byte) {
	if replacesClaim(t) {
		return ReplaceClaim, nil
	}
	for i := range t.Success {
		op := &t.Success[i]
		isJob := bytes.Contains(op.Key, []byte(Jobs))
		deletesKey := op.Kind == kv.OpDelete && op.End == nil
		if isJob && deletesKey {
			return EndJob, op.Key
		}
		if isJob && op.IgnoreValue {
			return ClaimJob, op.Key
		}
	}
	return NoStep, nil
}

func replacesClaim(t *kv.Txn) bool {
	held := &t.Compare[0]
	exists := held.Target == kv.CompareCreate && held.Relation == kv.Equal && held.Number > 0
	isSinglePut := len(t.Success) == 1 && t.Success[0].Kind == kv.OpPut
	return exists && isSinglePut && bytes.Equal(t.Success[0].Key, held.Key)
}

// puts reports whether op is a put, or a transaction that contains one.
func puts(op kv.Op) bool {
	if op.Kind == kv.OpTxn {
		return slices.ContainsFunc(op.Txn.Success, puts) || slices.ContainsFunc(op.Txn.Failure, puts)
	}
	return op.Kind == kv.OpPut
}

// storesReason reports whether op stores the reason why a job has failed. A worker's name in a
// claim counts too, because the worker can later overwrite it with a reason.
func storesReason(op kv.Op) bool {
	folder := op.Key[:bytes.LastIndexByte(op.Key, '/')+1]
	inClaim := len(op.Value) > 0 && bytes.HasSuffix(folder, []byte(Claims))
	withTTL := len(op.Value) > 0 && op.TTL > 0
	hasText := inClaim || withTTL || bytes.HasSuffix(op.Key, []byte(Reason))
	return op.Kind == kv.OpPut && hasText
}
