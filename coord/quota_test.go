package coord

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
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
			_, err := c.Node(0).Capabilities().Quotas.SetQuota(ctx, kv.QuotaChange{Prefix: "q/", MaxKeys: &limit})
			wantError(t, "set the quota", err, nil)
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
			for range workers {
				time.Sleep(time.Second)
				_, err := q.Add(ctx, nil)
				wantError(t, "add", err, nil)
				wantError(t, "work", <-done, nil)
			}
		})
	}
}
