package coord

import (
	"context"
	"iter"
	"time"

	"github.com/concord-kv/concord/internal/pager"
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

// ErrNotFailed means that a job is neither delayed nor dead, for example because another client has retried it.
var ErrNotFailed = &kv.Error{Code: kv.FailedPrecondition, Message: "the job is neither delayed nor dead"}

// Jobs yields the jobs in the order of their delivery, and then the dead letters, all at one revision. An error ends the list.
func (q *Queue) Jobs(ctx context.Context) iter.Seq2[JobInfo, error] {
	return func(yield func(JobInfo, error) bool) {
		l := jobLister{queue: q}
		if err := l.list(ctx, func(j JobInfo) bool { return yield(j, nil) }); err != nil && !l.stopped {
			yield(JobInfo{}, err)
		}
	}
}

// jobLister reads the keys of a queue at one revision.
type jobLister struct {
	queue   *Queue
	at      kv.Header // of the first read
	stopped bool      // the caller wants no further jobs
}

func (l *jobLister) list(ctx context.Context, yield func(JobInfo) bool) error {
	if err := l.queue.opts.check(l.queue.name); err != nil {
		return err
	}
	claims := map[string]kv.KeyValue{}
	err := l.each(ctx, claimKeys, func(entry string, k kv.KeyValue) bool { claims[entry] = k; return true })
	if err != nil {
		return err
	}
	err = l.each(ctx, jobKeys, func(entry string, k kv.KeyValue) bool {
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
	var dead JobInfo // its reason is in the next key
	err = l.each(ctx, deadKeys, func(entry string, k kv.KeyValue) bool {
		if !isEntry(entry) {
			if entry == dead.entry+reasonSuffix {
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
	for page, err := range pager.Pages(ctx, l.queue.store, r) {
		if err != nil {
			return err
		}
		if l.at.Revision == 0 {
			l.at = page.Header
		}
		for _, k := range page.KVs {
			if l.stopped = !f(string(k.Key[len(r.Key):]), k.Clone()); l.stopped {
				return nil
			}
		}
	}
	return nil
}

func newJobInfo(entry string, k kv.KeyValue, state JobState) JobInfo {
	id, earlier := parseEntry(entry)
	return JobInfo{ID: id, State: state, Data: k.Value, Attempts: earlier + k.Version - 1, entry: entry}
}

// Retry ends the delay of a delayed job, or puts a dead letter at the end of the queue with a new count of attempts.
// j must come from [Queue.Jobs]. For a job in another state, Retry returns [ErrNotFailed].
func (q *Queue) Retry(ctx context.Context, j JobInfo) error {
	var t kv.Txn
	switch claim, dead := []byte(q.name+claimKeys+j.entry), q.name+deadKeys+j.entry; j.State {
	case JobDelayed:
		t.Compare = []kv.Compare{{Key: claim, Target: kv.CompareCreate, Relation: kv.NotEqual}, {Key: claim, Target: kv.CompareLease}}
		t.Success = []kv.Op{{Kind: kv.OpDelete, Key: claim}}
	case JobDead:
		t.Compare = []kv.Compare{{Key: []byte(dead), Target: kv.CompareCreate, Relation: kv.NotEqual}}
		t.Success = []kv.Op{
			{Kind: kv.OpPut, Key: []byte(q.name + jobKeys + newEntry(time.Now(), j.ID, 0)), Value: j.Data},
			{Kind: kv.OpDelete, Key: []byte(dead)}, {Kind: kv.OpDelete, Key: []byte(dead + reasonSuffix)},
		}
	default:
		return ErrNotFailed
	}
	res, err := q.store.Txn(ctx, t)
	if err == nil && !res.Succeeded {
		return ErrNotFailed
	}
	return err
}
