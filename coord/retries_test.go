package coord

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/kv"
)

func quietQueue(t *testing.T, s kv.Store, jobs string, opts ...Option) *Queue {
	q := NewQueue(s, "q", append(opts, Logger(slog.New(slog.DiscardHandler)))...)
	for data := range strings.FieldsSeq(jobs) {
		_, err := q.Add(t.Context(), []byte(data))
		wantError(t, "Add", err, nil)
		time.Sleep(time.Millisecond)
	}
	return q
}

func wantJobs(t *testing.T, q *Queue, want string) (jobs []JobInfo) {
	t.Helper()
	var got []string
	for j, err := range q.Jobs(t.Context()) {
		wantError(t, "Jobs", err, nil)
		jobs, got = append(jobs, j), append(got, strings.TrimSpace(fmt.Sprintf("%s %s %d %s", j.Data, j.State, j.Attempts, j.Reason)))
	}
	if strings.Join(got, "; ") != want {
		t.Fatalf("got the jobs %q, want %q", strings.Join(got, "; "), want)
	}
	return jobs
}

// workFor lets the job "bad" fail, and returns the seconds at which each job was delivered.
func workFor(t *testing.T, q *Queue, d time.Duration) map[string][]int {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	start, seconds := time.Now(), map[string][]int{}
	err := q.Work(ctx, func(_ context.Context, j *Job) error {
		seconds[string(j.Data)] = append(seconds[string(j.Data)], int(time.Since(start).Round(10*time.Second).Seconds()))
		if string(j.Data) == "bad" {
			return errors.New("broken")
		}
		return nil
	})
	wantError(t, "Work", err, context.DeadlineExceeded)
	return seconds
}

func TestRetriesEndInDeadLetter(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		q := quietQueue(t, c.Node(0), "bad good", RetryDelay(10*time.Second, 30*time.Second), MaxAttempts(5))
		if got := workFor(t, q, 3*time.Minute); !slices.Equal(got["bad"], []int{0, 10, 30, 60, 90}) || !slices.Equal(got["good"], []int{0}) {
			t.Errorf("got deliveries at the seconds %v, want bad at 0, 10, 30, 60 and 90, and good at 0", got)
		}
		dead := wantJobs(t, q, "bad dead 5 broken")[0]
		wantError(t, "Retry", q.Retry(t.Context(), dead), nil)
		wantError(t, "second Retry", q.Retry(t.Context(), dead), ErrNotFailed)
		if j := wantJobs(t, q, "bad waiting 0")[0]; j.ID != dead.ID {
			t.Errorf("got the ID %s after Retry, want %s", j.ID, dead.ID)
		}
		workFor(t, q, time.Second)
		delayed := wantJobs(t, q, "bad delayed 1 broken")[0]
		wantError(t, "Retry", q.Retry(t.Context(), delayed), nil)
		j, err := q.Next(t.Context())
		wantError(t, "Next", err, nil)
		wantError(t, "Retry of a running job", q.Retry(t.Context(), delayed), ErrNotFailed)
		wantJobs(t, q, "bad running 2 broken")
		wantError(t, "Done", j.Done(t.Context()), nil)
	})
}

func TestLastFailureRemainsUntilTheJobIsDone(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, ctx := c.Node(0), t.Context()
		q := quietQueue(t, s, "bad", RetryDelay(time.Second, time.Second))
		next := func() *Job {
			j, err := q.Next(ctx)
			wantError(t, "Next", err, nil)
			return j
		}
		failed := time.Now()
		wantError(t, "Fail", next().Fail(ctx, "broken"), nil)
		time.Sleep(time.Minute)
		wantJobs(t, q, "bad waiting 1 broken")
		wantError(t, "Interrupt", next().Interrupt(ctx), nil)
		if j := wantJobs(t, q, "bad waiting 1 broken")[0]; j.Failed.Sub(failed).Abs() > 2*time.Second {
			t.Errorf("got a failure at %v after the stop of a worker, want %v", j.Failed, failed)
		}
		mustRelease(t, next().Lock())
		wantJobs(t, q, "bad waiting 2 "+crashReason)
		delivered := time.Now()
		last := next()
		if j := wantJobs(t, q, "bad running 3 "+crashReason)[0]; j.Worker == "" || j.Since.Before(delivered) {
			t.Errorf("got the worker %q since %v, want this process since %v", j.Worker, j.Since, delivered)
		}
		wantError(t, "Done", last.Done(ctx), nil)
		if rest, err := s.Range(ctx, kv.Range{Key: []byte("q/"), End: kv.Prefix([]byte("q/"))}); err != nil || len(rest.KVs) > 0 {
			t.Errorf("got the keys %v (%v) after the last job, want none", rest.KVs, err)
		}
	})
}

func TestListQueuesShowsFailuresAndWorkers(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, ctx := c.Node(0), t.Context()
		q := quietQueue(t, s, "bad running old new", RetryDelay(time.Hour, time.Hour))
		oldest := wantJobs(t, q, "bad waiting 0; running waiting 0; old waiting 0; new waiting 0")[2].Since
		bad, err := q.Next(ctx)
		wantError(t, "Next", err, nil)
		wantError(t, "Fail", bad.Fail(ctx, "broken"), nil)
		running, err := q.Next(ctx)
		wantError(t, "Next", err, nil)
		defer mustRelease(t, running.Lock())
		defer mustRelease(t, mustAcquire(t, s, "q/waiting"))
		want := QueueInfo{Name: "q", Waiting: 2, Running: 1, Delayed: 1, Failed: 1, IdleWorkers: 1, WaitingSince: oldest}
		if got, err := ListQueues(ctx, s, ""); oldest.IsZero() || !slices.Equal(got, []QueueInfo{want}) {
			t.Errorf("got %+v (%v), want %+v", got, err, want)
		}
	})
}

func TestDefaultRetriesLoseNoJob(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		q := quietQueue(t, c.Node(0), "bad")
		if got := len(workFor(t, q, 3*time.Second)["bad"]); got < 2 || got > 5 {
			t.Errorf("got %d deliveries in three seconds, want 2 to 5", got)
		}
		workFor(t, q, 10*time.Minute)
		if n, err := q.Len(t.Context()); n != 1 || err != nil {
			t.Errorf("got %d jobs (%v), want 1", n, err)
		}
	})
}

func TestCrashesCountAsAttemptsButStopsDoNot(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		q := quietQueue(t, c.Node(0), "bad", MaxAttempts(2))
		for range 3 {
			ctx, stop := context.WithCancel(t.Context())
			wantError(t, "Work", q.Work(ctx, func(ctx context.Context, _ *Job) error { stop(); return context.Canceled }), context.Canceled)
		}
		wantJobs(t, q, "bad waiting 0")
		for range 2 {
			j, err := q.Next(t.Context())
			wantError(t, "Next", err, nil)
			mustRelease(t, j.Lock())
		}
		if got := workFor(t, q, time.Second); len(got) > 0 {
			t.Errorf("got the deliveries %v after two crashes, want none", got)
		}
		wantJobs(t, q, "bad dead 2 the worker of the last attempt has crashed, or could not store the result")
	})
}

func TestJobBehindManyClaims(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s := c.Node(0)
		for i := range 3 * claimPage { // the first claims have no job
			_, err := kv.Put(t.Context(), s, fmt.Sprintf("q/claims/0%03d", i), "", kv.WithTTL(time.Hour))
			if err == nil && i > claimPage {
				_, err = kv.Put(t.Context(), s, fmt.Sprintf("q/jobs/0%03d", i), "delayed")
			}
			wantError(t, "Put", err, nil)
		}
		if got := workFor(t, quietQueue(t, s, "good"), time.Second); len(got) != 1 || len(got["good"]) != 1 {
			t.Errorf("got the deliveries %v, want only good", got)
		}
	})
}

func TestQueueIgnoresForeignKeys(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		s, ctx := c.Node(0), t.Context()
		var nested []*Queue
		for _, name := range []string{"q/jobs", "q/jobs/0", "q/dead", "q/claims"} {
			nested = append(nested, NewQueue(s, name))
			for range claimPage + 1 {
				_, err := nested[len(nested)-1].Add(ctx, []byte(name))
				wantError(t, "Add", err, nil)
			}
		}
		lock := mustAcquire(t, s, "q/jobs")
		defer mustRelease(t, lock)
		for _, key := range []string{"q/dead/a", "q/dead/a-b-1", "q/jobs/a/b"} {
			_, err := kv.Put(ctx, s, key, "foreign")
			wantError(t, "Put", err, nil)
		}
		for _, opts := range [][]Option{nil, {OnlyAddedJobs()}} {
			q := quietQueue(t, s, "good", opts...)
			wantJobs(t, q, "good waiting 0")
			if got := workFor(t, q, time.Second); len(got) != 1 || len(got["good"]) != 1 {
				t.Errorf("got the deliveries %v, want only good", got)
			}
			if empty, err := q.IsEmpty(ctx); !empty {
				t.Errorf("the queue is not empty (%v)", err)
			}
			_, err := kv.Put(ctx, s, "q/jobs/a", "foreign")
			wantError(t, "Put", err, nil)
		}
		for _, q := range nested {
			if n, err := q.Len(ctx); n != claimPage+1 {
				t.Errorf("%s: got %d jobs (%v), want %d", q.name, n, err, claimPage+1)
			}
		}
		wantError(t, "lock", lock.Context().Err(), nil)
	})
}

func TestStopOfWorkerWithoutLimit(t *testing.T) {
	for want, opts := range map[string][]Option{"good waiting 1": nil, "good waiting 0": {RetryDelay(0, 0)}} {
		onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
			q := quietQueue(t, c.Node(0), "good", opts...)
			ctx, stop := context.WithCancel(t.Context())
			wantError(t, "Work", q.Work(ctx, func(context.Context, *Job) error { stop(); return context.Canceled }), context.Canceled)
			wantJobs(t, q, want)
			if got := workFor(t, quietQueue(t, c.Node(0), "", MaxAttempts(1)), time.Second); len(got["good"]) != 1 {
				t.Errorf("got the deliveries %v, want one", got)
			}
		})
	}
}

// interruptedWrite stops a worker during its nth write. The store executes only the first write,
// which is the claim, in time.
type interruptedWrite struct {
	kv.Store
	n    int
	stop func()
	seen int
}

func (s *interruptedWrite) Txn(ctx context.Context, t kv.Txn) (res kv.TxnResult, err error) {
	if !t.ReadOnly() {
		s.seen++
	}
	if t.ReadOnly() || s.seen != s.n {
		return s.Store.Txn(ctx, t)
	}
	if s.n == 1 {
		res, err = s.Store.Txn(ctx, t)
	}
	s.stop()
	time.Sleep(time.Millisecond)
	if ctx.Err() != nil || s.n == 1 {
		return res, errors.Join(err, ctx.Err())
	}
	return s.Store.Txn(ctx, t)
}

func TestStopDuringWriteIsNoCrash(t *testing.T) {
	for n, want := range map[int]string{1: "good waiting 0", 2: ""} {
		onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
			q := quietQueue(t, c.Node(0), "good")
			ctx, stop := context.WithCancel(t.Context())
			worker := quietQueue(t, &interruptedWrite{Store: c.Node(0), n: n, stop: stop}, "", MaxAttempts(1))
			wantError(t, "Work", worker.Work(ctx, func(context.Context, *Job) error { return nil }), context.Canceled)
			wantJobs(t, q, want)
		})
	}
}
