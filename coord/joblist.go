package coord

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// JobState is the state of a job in a queue.
type JobState string

// The states of a job.
const (
	JobWaiting JobState = "waiting" // the next free worker can receive the job
	JobRunning JobState = "running"
	JobDelayed JobState = "delayed" // an attempt has failed; see [RetryDelay]
	JobDead    JobState = "dead"    // the last attempt has failed; see [MaxAttempts]
)

// JobInfo describes a job or a dead letter.
type JobInfo struct {
	ID    string
	State JobState
	Data  []byte
	// Attempts is the number of deliveries so far.
	Attempts int64
	// Reason is the error of the last attempt of a delayed or dead job.
	Reason string
	// Delay is the remaining delay of a delayed job.
	Delay time.Duration

	entry string
}

// Entry returns the last part of the job's key. Unlike the ID, it is unique, and it changes when the job fails or is retried.
func (j JobInfo) Entry() string { return j.entry }

// ErrNotFailed means that a job is neither delayed nor dead, for example because another client has retried it.
var ErrNotFailed = &kv.Error{Code: kv.FailedPrecondition, Message: "the job is neither delayed nor dead"}

// Jobs yields the jobs in the order of their delivery, and then the dead letters, all at one revision. An error ends the list.
func (q *Queue) Jobs(ctx context.Context) iter.Seq2[JobInfo, error] {
	return q.JobsAfter(ctx, JobWaiting, "")
}

// JobsAfter is like [Queue.Jobs], but starts after the job with the given state and [JobInfo.Entry], which need not exist any
// more. With [JobDead] and an empty entry, it yields all dead letters.
func (q *Queue) JobsAfter(ctx context.Context, state JobState, entry string) iter.Seq2[JobInfo, error] {
	return func(yield func(JobInfo, error) bool) {
		l := jobLister{queue: q, onlyDead: state == JobDead, after: entry}
		if err := l.list(ctx, func(j JobInfo) bool { return yield(j, nil) }); err != nil && !l.stopped {
			yield(JobInfo{}, err)
		}
	}
}

// jobLister reads the keys of a queue at one revision.
type jobLister struct {
	queue    *Queue
	onlyDead bool
	after    string    // the entry after which the list starts
	at       kv.Header // of the first read
	stopped  bool      // the caller wants no further jobs
}

func (l *jobLister) list(ctx context.Context, yield func(JobInfo) bool) error {
	if err := l.queue.opts.check(l.queue.name); err != nil {
		return err
	}
	if l.onlyDead {
		return l.listDead(ctx, yield)
	}
	claims := map[string]kv.KeyValue{}
	err := l.each(ctx, queuekey.Claims, func(entry string, k kv.KeyValue) bool { claims[entry] = k; return true })
	if err != nil {
		return err
	}
	err = l.each(ctx, queuekey.Jobs, func(entry string, k kv.KeyValue) bool {
		if !l.queue.isJob(ctx, &k) {
			return true
		}
		j := newJobInfo(entry, k, JobWaiting)
		if claim, ok := claims[entry]; ok && claim.Lease != 0 {
			j.State = JobRunning
		} else if ok {
			j.State, j.Reason, j.Delay = JobDelayed, string(claim.Value), time.Duration(max(0, claim.Expires-l.at.Time))*time.Millisecond
		}
		return yield(j)
	})
	if err != nil || l.stopped {
		return err
	}
	l.after = ""
	return l.listDead(ctx, yield)
}

func (l *jobLister) listDead(ctx context.Context, yield func(JobInfo) bool) error {
	var dead JobInfo // its reason is in the next key
	err := l.each(ctx, queuekey.Dead, func(entry string, k kv.KeyValue) bool {
		if !queuekey.IsEntry(entry) {
			if entry == dead.entry+queuekey.Reason {
				dead.Reason = string(k.Value)
			}
			return true
		}
		previous := dead
		dead = newJobInfo(entry, k, JobDead)
		return previous.State == "" || yield(previous)
	})
	if err == nil && !l.stopped && dead.State != "" {
		yield(dead)
	}
	return err
}

// each calls f for each key of one kind, until f returns false.
func (l *jobLister) each(ctx context.Context, kind string, f func(entry string, k kv.KeyValue) bool) error {
	r := pager.Prefix(l.queue.name + kind)
	r.Revision = l.at.Revision
	prefix := len(r.Key)
	if l.after != "" {
		r.Key = []byte(l.queue.name + kind + l.after + "\x00")
	}
	for page, err := range pager.Pages(ctx, l.queue.store, r) {
		if err != nil {
			return err
		}
		if l.at.Revision == 0 {
			l.at = page.Header
		}
		for _, k := range page.KVs {
			if l.stopped = !f(string(k.Key[prefix:]), k.Clone()); l.stopped {
				return nil
			}
		}
	}
	return nil
}

func newJobInfo(entry string, k kv.KeyValue, state JobState) JobInfo {
	id, earlier := queuekey.ParseEntry(entry)
	return JobInfo{ID: id, State: state, Data: k.Value, Attempts: earlier + k.Version - 1, entry: entry}
}

// FailedJob returns the delayed job or the dead letter with a [JobInfo.Entry], without its Reason and Delay. If there is none, the
// error is [ErrNotFailed].
func (q *Queue) FailedJob(ctx context.Context, entry string) (JobInfo, error) {
	if !queuekey.IsEntry(entry) {
		return JobInfo{}, ErrNotFailed
	}
	res, err := kv.GetKeys(ctx, q.store, 0, []byte(q.name+queuekey.Dead+entry), []byte(q.name+queuekey.Jobs+entry),
		[]byte(q.name+queuekey.Claims+entry))
	if err != nil {
		return JobInfo{}, err
	}
	switch dead, job, claim := res.KVs[0], res.KVs[1], res.KVs[2]; {
	case dead != nil:
		return newJobInfo(entry, *dead, JobDead), nil
	case job != nil && claim != nil && claim.Lease == 0:
		return newJobInfo(entry, *job, JobDelayed), nil
	}
	return JobInfo{}, ErrNotFailed
}

// Retry ends the delay of a delayed job, or puts a dead letter at the end of the queue with a new count of attempts.
// j must come from [Queue.Jobs] or [Queue.FailedJob]. For a job in another state, Retry returns [ErrNotFailed].
func (q *Queue) Retry(ctx context.Context, j JobInfo) error {
	var t kv.Txn
	switch claim := []byte(q.name + queuekey.Claims + j.entry); j.State {
	case JobDelayed:
		t.Compare = []kv.Compare{{Key: claim, Target: kv.CompareCreate, Relation: kv.NotEqual}, {Key: claim, Target: kv.CompareLease}}
		t.Success = []kv.Op{{Kind: kv.OpDelete, Key: claim}}
	case JobDead:
		t = q.deleteDead(j.entry)
		put := kv.Op{Kind: kv.OpPut, Key: []byte(q.name + queuekey.Jobs + queuekey.NewEntry(time.Now(), j.ID, 0)), Value: j.Data}
		t.Success = slices.Insert(t.Success, 0, put)
	default:
		return ErrNotFailed
	}
	return q.changeFailed(keyclass.Intervention(ctx, "queue retry"), t)
}

// Discard deletes a dead letter. j must come from [Queue.Jobs] or [Queue.FailedJob]. For a job in another state, the error
// matches [ErrNotFailed].
func (q *Queue) Discard(ctx context.Context, j JobInfo) error {
	if j.State != JobDead {
		return &kv.Error{Code: kv.FailedPrecondition, Message: "the job is not a dead letter", Err: ErrNotFailed}
	}
	return q.changeFailed(ctx, q.deleteDead(j.entry))
}

func (q *Queue) deleteDead(entry string) kv.Txn {
	key := q.name + queuekey.Dead + entry
	return kv.Txn{
		Compare: []kv.Compare{{Key: []byte(key), Target: kv.CompareCreate, Relation: kv.NotEqual}},
		Success: []kv.Op{{Kind: kv.OpDelete, Key: []byte(key)}, {Kind: kv.OpDelete, Key: []byte(key + queuekey.Reason)}},
	}
}

func (q *Queue) changeFailed(ctx context.Context, t kv.Txn) error {
	res, err := q.store.Txn(ctx, t)
	if err == nil && !res.Succeeded {
		return ErrNotFailed
	}
	return err
}
