package coord

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/layout/queuekey"
	"github.com/concord-kv/concord/kv"
)

func TestAllJobsFailInFullQuota(t *testing.T) {
	const jobs = 200
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, quotas := t.Context(), c.Node(0).Capabilities().Quotas
		delaying, last := NewQueue(c.Node(0), "q/a", RetryDelay(time.Hour, time.Hour)), NewQueue(c.Node(0), "q/a", MaxAttempts(1))
		for range jobs {
			_, err := delaying.Add(ctx, nil)
			wantError(t, "add", err, nil)
		}
		full, err := quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "q/", MaxBytes: new(int64(1)), MaxKeys: new(int64(1))})
		wantError(t, "set the quota", err, nil)
		for i := range jobs {
			j, err := []*Queue{delaying, last}[i%2].Next(ctx)
			if err == nil {
				err = j.Fail(ctx, strings.Repeat("e", maxReason))
			}
			if err != nil {
				t.Fatalf("job %d: %v", i, err)
			}
		}
		states, reasons := map[JobState]int{}, 0
		for j, err := range last.Jobs(ctx) {
			wantError(t, "list", err, nil)
			states[j.State]++
			reasons += len(j.Reason) / maxReason
		}
		now, err := quotas.Quotas(ctx)
		if err != nil || now[0].Bytes > 3*full.Bytes || reasons == 0 || states[JobDelayed] != jobs/2 || states[JobDead] != jobs/2 {
			t.Errorf("quota %v (%v) after %v, states %v, %d reasons", now, err, full, states, reasons)
		}
	})
}

func TestIdleWorkersLeaveRoomForJobs(t *testing.T) {
	for _, limit := range []int64{1, 4} {
		onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			const workers = 6
			q, done := NewQueue(c.Node(0), "q"), make(chan error, workers)
			for range workers {
				go func() {
					j, err := q.Next(ctx)
					if err == nil {
						err = j.Done(ctx)
					}
					done <- err
				}()
			}
			time.Sleep(time.Second)
			_, err := c.Node(0).Capabilities().Quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "q/", MaxKeys: &limit})
			wantError(t, "set the quota", err, nil)
			for range workers {
				time.Sleep(time.Second)
				_, err := q.Add(ctx, nil)
				wantError(t, "add", err, nil)
				wantError(t, "work", <-done, nil)
			}
		})
	}
}

func TestIdleWorkersHaveTheirOwnLimit(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s := t.Context(), c.Node(0)
		_, err := s.Capabilities().Quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "q/", MaxKeys: new(int64(1))})
		wantError(t, "set the quota", err, nil)
		lease, err := s.Grant(ctx, kv.Grant{TTL: time.Hour})
		wantError(t, "grant", err, nil)
		key := lockKey("q"+queuekey.Waiting, lease.ID)
		for extra, want := range []error{nil, kv.ErrQuotaExceeded} {
			_, err = s.Put(ctx, key, strings.Repeat("x", 128<<10-len(key)+extra), kv.WithLease(lease.ID))
			wantError(t, "put", err, want)
		}
		q := NewQueue(s, "q")
		time.AfterFunc(time.Second, func() { _, _ = q.Add(ctx, nil) })
		j, err := q.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		wantError(t, "done", j.Done(ctx), nil)
	})
}

func TestLongJobKeysInFullQuota(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, q := t.Context(), NewQueue(c.Node(0), "q/"+strings.Repeat("n", 900), RetryDelay(time.Second, time.Second), MaxAttempts(2))
		_, err := c.Node(0).Capabilities().Quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "q/", MaxKeys: new(int64(1))})
		wantError(t, "set the quota", err, nil)
		_, err = q.Add(ctx, nil)
		for attempt := 0; attempt < 2 && err == nil; attempt++ {
			var j *Job
			if j, err = q.Next(ctx); err == nil {
				err = j.Fail(ctx, "reason")
			}
		}
		wantError(t, "work", err, nil)
	})
}
