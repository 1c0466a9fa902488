package coord

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/concord-kv/concord/internal/keys/pager"
	"github.com/concord-kv/concord/internal/layout/keyclass"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/internal/text/deepjson"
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
	// Reason describes the last failure of the job. It is retained until the job is done, but for
	// at most seven days after that failure. The reason of a dead letter does not expire.
	Reason string
	// Failed is the time of the job's last failure. It is zero if the time is unknown, as after the
	// crash of a worker.
	Failed time.Time
	// Since is when the job entered its current state:
	//   - For a waiting job, the time comes from the process that queued it.
	//   - For a running job, it comes from the worker.
	//
	// It is zero in other states, and if the time is unknown.
	Since time.Time
	// Worker names the host and the process of a running job. It is empty in these cases:
	//   - The worker uses the HTTP API.
	//   - The queue's storage quota was used up when the worker took the job.
	Worker string
	// Delay is the remaining delay of a delayed job.
	Delay time.Duration

	entry string
}

// Entry returns the last path element of the job's key. This value is unique, whereas job IDs need
// not be. It changes when the job fails or is retried.
func (j JobInfo) Entry() string { return j.entry }

// ErrNotFailed means that a job is neither delayed nor dead, for example because another client has
// retried it.
var ErrNotFailed = &kv.Error{Code: kv.FailedPrecondition, Message: "the job is neither delayed nor dead"}

// Jobs yields the jobs in the order of their delivery, and then the dead letters, all at one
// revision. An error ends the list.
func (q *Queue) Jobs(ctx context.Context) iter.Seq2[JobInfo, error] {
	return q.JobsAfter(ctx, JobWaiting, "")
}

// JobsAfter is like [Queue.Jobs], but continues a listing. Pass the state and the [JobInfo.Entry]
// of the last job seen; that job need not exist any more. To list all dead letters, pass [JobDead]
// and "".
func (q *Queue) JobsAfter(ctx context.Context, state JobState, entry string) iter.Seq2[JobInfo, error] {
	return func(yield func(JobInfo, error) bool) {
		l := jobLister{queue: q, onlyDead: state == JobDead, after: entry}
		if err := l.list(ctx, func(j JobInfo) bool { return yield(j, nil) }); err != nil && !l.stopped {
			yield(JobInfo{}, err)
		}
	}
}

// jobLister lists the jobs of a queue. All its reads use the same revision.
type jobLister struct {
	queue    *Queue
	onlyDead bool
	after    string    // the entry after which the list starts
	at       kv.Header // the header of the first read; all later reads use its revision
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
	err := l.each(ctx, queuekey.Claims, func(entry string, k kv.KeyValue) bool {
		claims[entry] = k
		return true
	})
	if err != nil {
		return err
	}
	err = l.listJobs(ctx, claims, yield)
	if err != nil || l.stopped {
		return err
	}
	l.after = ""
	return l.listDead(ctx, yield)
}

func (l *jobLister) listJobs(ctx context.Context, claims map[string]kv.KeyValue, yield func(JobInfo) bool) error {
	prefix := len(l.queue.name + queuekey.Jobs)
	for page, err := range l.pages(ctx, queuekey.Jobs) {
		if err != nil {
			return err
		}
		var jobs []JobInfo
		for _, k := range page {
			if l.queue.isJob(ctx, &k) {
				jobs = append(jobs, l.describe(string(k.Key[prefix:]), k.Clone(), claims))
			}
		}
		if err := l.addFailures(ctx, jobs); err != nil {
			return err
		}
		for _, j := range jobs {
			l.stopped = !yield(j)
			if l.stopped {
				return nil
			}
		}
	}
	return nil
}

// describe returns the details of the job that is stored in k. If claims[entry] exists, the job is
// running or delayed. Otherwise, the job is waiting.
func (l *jobLister) describe(entry string, k kv.KeyValue, claims map[string]kv.KeyValue) JobInfo {
	j := newJobInfo(entry, k, JobWaiting)
	// Count the attempts to run the job that have not reported a result. Each attempt increments
	// the version of the job's key, which starts at 1. Reported failures are not counted, because
	// they move the job to a new key.
	withoutResult := k.Version - 1
	claim, claimed := claims[entry]
	switch {
	case !claimed:
		j.Since = queuekey.TimeOf(entry)
	case claim.Lease == 0: // the claim of a delay has a TTL instead of a lease
		j.State = JobDelayed
		j.Reason = string(claim.Value)
		j.Delay = timeLeft(&claim, l.at)
		return j
	default:
		withoutResult-- // the current delivery is still running
		var r claimRecord
		_ = deepjson.Unmarshal(claim.Value, &r) // the claim can be empty
		j.State = JobRunning
		j.Since = r.Started
		if r.PID != 0 {
			j.Worker = fmt.Sprintf("%s (%d)", r.Host, r.PID)
		}
	}
	if withoutResult > 0 {
		j.Reason = crashReason
	}
	return j
}

func (l *jobLister) addFailures(ctx context.Context, jobs []JobInfo) error {
	var keys [][]byte
	var failed []*JobInfo
	for i := range jobs {
		if key := l.queue.failureKey(jobs[i].entry); key != nil {
			keys = append(keys, key)
			failed = append(failed, &jobs[i])
		}
	}
	if len(keys) == 0 {
		return nil
	}
	res, err := kv.GetKeys(ctx, l.queue.store, l.at.Revision, keys...)
	if err != nil {
		return err
	}
	for i, k := range res.KVs {
		if k == nil {
			continue
		}
		j := failed[i]
		// k.Value is the saved reason of a failure of the job. If j.Reason is set and differs, it
		// comes from a later failure and must be kept.
		hasLaterFailure := j.Reason != "" && j.Reason != string(k.Value)
		if hasLaterFailure {
			continue
		}
		age := failureTTL - timeLeft(k, l.at)
		j.Reason = string(k.Value)
		j.Failed = time.Now().Add(-age).UTC().Truncate(time.Millisecond)
	}
	return nil
}

func (l *jobLister) listDead(ctx context.Context, yield func(JobInfo) bool) error {
	// dead holds a dead letter until its failure reason has been read. The reason is in a separate
	// key, which follows the job's key.
	var dead JobInfo
	err := l.each(ctx, queuekey.Dead, func(entry string, k kv.KeyValue) bool {
		if !queuekey.IsEntry(entry) {
			if entry == dead.entry+queuekey.Reason {
				dead.Reason = string(k.Value)
			}
			return true
		}
		previous := dead
		dead = newJobInfo(entry, k, JobDead)
		dead.Failed = queuekey.TimeOf(entry)
		return previous.State == "" || yield(previous)
	})
	if err == nil && !l.stopped && dead.State != "" {
		yield(dead)
	}
	return err
}

func (l *jobLister) each(ctx context.Context, kind string, f func(entry string, k kv.KeyValue) bool) error {
	prefix := len(l.queue.name + kind)
	for page, err := range l.pages(ctx, kind) {
		if err != nil {
			return err
		}
		for _, k := range page {
			l.stopped = !f(string(k.Key[prefix:]), k.Clone())
			if l.stopped {
				return nil
			}
		}
	}
	return nil
}

func (l *jobLister) pages(ctx context.Context, kind string) iter.Seq2[[]kv.KeyValue, error] {
	return func(yield func([]kv.KeyValue, error) bool) {
		r := pager.Prefix(l.queue.name + kind)
		r.Revision = l.at.Revision
		if l.after != "" {
			r.Key = []byte(l.queue.name + kind + l.after + "\x00")
		}
		for page, err := range pager.Pages(ctx, l.queue.store, r) {
			if l.at.Revision == 0 {
				l.at = page.Header
			}
			if !yield(page.KVs, err) {
				return
			}
		}
	}
}

func newJobInfo(entry string, k kv.KeyValue, state JobState) JobInfo {
	id, earlier := queuekey.ParseEntry(entry)
	return JobInfo{ID: id, State: state, Data: k.Value, Attempts: earlier + k.Version - 1, entry: entry}
}

// FailedJob looks up a failed job by its [JobInfo.Entry]. The job must be waiting for a retry or be
// a dead letter; otherwise the error is [ErrNotFailed]. The fields Reason, Failed and Delay of the
// result are not set.
func (q *Queue) FailedJob(ctx context.Context, entry string) (JobInfo, error) {
	if !queuekey.IsEntry(entry) {
		return JobInfo{}, ErrNotFailed
	}
	res, err := kv.GetKeys(ctx, q.store, 0, []byte(q.name+queuekey.Dead+entry), []byte(q.name+queuekey.Jobs+entry),
		[]byte(q.name+queuekey.Claims+entry))
	if err != nil {
		return JobInfo{}, err
	}
	dead, job, claim := res.KVs[0], res.KVs[1], res.KVs[2]
	switch {
	case dead != nil:
		return newJobInfo(entry, *dead, JobDead), nil
	case job != nil && claim != nil && claim.Lease == 0:
		return newJobInfo(entry, *job, JobDelayed), nil
	}
	return JobInfo{}, ErrNotFailed
}

// Retry makes a failed job available again. A delayed job becomes available at once. A dead letter
// goes to the end of the queue, and its attempt count is reset. For any other job, Retry returns
// [ErrNotFailed]. j must come from [Queue.Jobs] or [Queue.FailedJob].
func (q *Queue) Retry(ctx context.Context, j JobInfo) error {
	var t kv.Txn
	switch j.State {
	case JobDelayed:
		// End the job's delay by deleting its claim key, which keeps workers from taking the job.
		// Keep a claim key that has a lease: it belongs to a worker that has already taken the job.
		claim := []byte(q.name + queuekey.Claims + j.entry)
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

// Discard deletes a dead letter. j must come from [Queue.Jobs] or [Queue.FailedJob]. For a job in
// another state, the error matches [ErrNotFailed].
func (q *Queue) Discard(ctx context.Context, j JobInfo) error {
	if j.State != JobDead {
		return &kv.Error{Code: kv.FailedPrecondition, Message: "the job is not a dead letter", Err: ErrNotFailed}
	}
	return q.changeFailed(ctx, q.deleteDead(j.entry))
}

// deleteDead returns a transaction that deletes a dead letter and its stored failure reason. The
// transaction does nothing if the job does not exist.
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
