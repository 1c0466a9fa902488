package coord

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

// step is the part of a [queuekey.Work] that decides whether a full member accepts a transaction.
type step struct {
	Step         queuekey.Step
	StoresReason bool
}

var (
	noStep        = step{}
	claims        = step{Step: queuekey.ClaimJob}
	claimsByName  = step{Step: queuekey.ClaimJob, StoresReason: true}
	ends          = step{Step: queuekey.EndJob}
	endsWithCause = step{Step: queuekey.EndJob, StoresReason: true}
	delaysInPlace = step{Step: queuekey.ReplaceClaim, StoresReason: true}
)

const stepJobSize = 100 << 10

// stepStore classifies each transaction that has a put or works on a job.
type stepStore struct {
	kv.Store
	t      *testing.T
	refuse map[step]error
	steps  []step
}

func (s *stepStore) Txn(ctx context.Context, t kv.Txn) (kv.TxnResult, error) {
	work := queuekey.Classify(&t)
	got := step{Step: work.Step, StoresReason: work.StoresReason}
	hasPut := slices.ContainsFunc(t.Success, func(op kv.Op) bool { return op.Kind == kv.OpPut })
	if hasPut || got != noStep {
		s.steps = append(s.steps, got)
	}
	var size int64
	for _, op := range t.Success {
		size += int64(len(op.Key) + len(op.Value))
	}
	if _, fits := work.Memory(size, stepJobSize); fits != (got != noStep) {
		s.t.Errorf("step %+v with %d bytes: accepted by a full member: %t", got, size, fits)
	}
	if err := s.refuse[got]; err != nil {
		return kv.TxnResult{}, err
	}
	return s.Store.Txn(ctx, t)
}

// A full member accepts only the transactions that queuekey.Classify recognizes. If a worker's
// transaction changes its shape, a full queue no longer drains.
func TestMembersRecognizeEachStepOfAWorker(t *testing.T) {
	done := func(ctx context.Context, j *Job) error { return j.Done(ctx) }
	interrupt := func(ctx context.Context, j *Job) error { return j.Interrupt(ctx) }
	fail := func(ctx context.Context, j *Job) error { return j.Fail(ctx, strings.Repeat("e", 2*maxReason)) }
	delayed, last := RetryDelay(time.Hour, time.Hour), MaxAttempts(1)
	fullQuota := map[step]error{claimsByName: kv.ErrQuotaExceeded, endsWithCause: kv.ErrQuotaExceeded}
	fullMemory := map[step]error{endsWithCause: kv.ErrNoMemory}
	withoutReason := []step{claimsByName, claims, endsWithCause, ends}
	for _, c := range []struct {
		name    string
		option  Option
		refuse  map[step]error
		end     func(context.Context, *Job) error
		want    []step
		wantErr error
	}{
		{name: "done", option: delayed, end: done, want: []step{claimsByName, ends}},
		{name: "interrupt", option: delayed, end: interrupt, want: []step{claimsByName, ends}},
		{name: "retry at once", option: RetryDelay(0, 0), end: fail, want: []step{claimsByName, endsWithCause}},
		{name: "retry later", option: delayed, end: fail, want: []step{claimsByName, endsWithCause}},
		{name: "dead letter", option: last, end: fail, want: []step{claimsByName, endsWithCause}},
		{name: "retry at once in a full quota", option: RetryDelay(0, 0), refuse: fullQuota, end: fail, want: withoutReason},
		{name: "retry later in a full quota", option: delayed, refuse: fullQuota, end: fail, want: withoutReason},
		{name: "dead letter in a full quota", option: last, refuse: fullQuota, end: fail, want: withoutReason},
		{
			name: "no memory for a copy", option: delayed, refuse: fullMemory, end: fail,
			want: []step{claimsByName, endsWithCause, delaysInPlace}, wantErr: kv.ErrNoMemory,
		},
	} {
		for _, worker := range []string{"queue", "proxy"} {
			t.Run(c.name+"/"+worker, func(t *testing.T) {
				onCluster(t, 1, func(t *testing.T, cluster *concordtest.Cluster) {
					_, err := NewQueue(cluster.Node(0), "q").Add(t.Context(), make([]byte, stepJobSize))
					wantError(t, "add", err, nil)
					s := &stepStore{Store: cluster.Node(0), t: t, refuse: c.refuse}
					wantError(t, "end the job", c.end(t.Context(), claimAs(t, worker, s, c.option)), c.wantErr)
					if !slices.Equal(s.steps, c.want) {
						t.Errorf("got the steps %+v, want %+v", s.steps, c.want)
					}
				})
			})
		}
	}
}

func claimAs(t *testing.T, worker string, s kv.Store, option Option) *Job {
	t.Helper()
	next := NewQueue(s, "q", option).Next
	if worker == "proxy" {
		lease, err := s.Grant(t.Context(), kv.Grant{TTL: time.Hour})
		wantError(t, "grant", err, nil)
		next = func(ctx context.Context) (*Job, error) {
			return Proxy{Store: s, Lease: lease.ID}.Claim(ctx, "q", option)
		}
	}
	j, err := next(t.Context())
	if j == nil {
		t.Fatalf("got no job, and the error %v", err)
	}
	return j
}

// These calls add data that no worker needs to empty a queue, so a full member must refuse them.
func TestOtherWritesAreNoStepOfAWorker(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, cluster *concordtest.Cluster) {
		ctx, direct := t.Context(), cluster.Node(0)
		s := &stepStore{Store: direct, t: t}
		check := func(call string, err error) {
			t.Helper()
			wantError(t, call, err, nil)
			if !slices.Equal(s.steps, []step{noStep}) {
				t.Errorf("%s: got the steps %+v, want one write that is no step", call, s.steps)
			}
			s.steps = nil
		}
		q := NewQueue(s, "q")
		_, err := q.Add(ctx, nil)
		check("Add", err)
		wantError(t, "fail", claimAs(t, "queue", direct, MaxAttempts(1)).Fail(ctx, "cause"), nil)
		for letter, err := range q.Jobs(ctx) {
			wantError(t, "list", err, nil)
			check("Retry", q.Retry(ctx, letter))
		}
		_, err = q.AddWithID(ctx, "id", nil, time.Hour)
		check("AddWithID", err)
		lease, err := s.Grant(ctx, kv.Grant{TTL: time.Hour})
		wantError(t, "grant", err, nil)
		check("StopClaims", Proxy{Store: s, Lease: lease.ID}.StopClaims(ctx, "q"))
		l, err := Acquire(ctx, s, "q"+queuekey.Waiting)
		check("the lock of an idle worker", err)
		mustRelease(t, l)
	})
}
