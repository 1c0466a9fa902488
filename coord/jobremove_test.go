package coord

import (
	"testing"
	"time"

	"github.com/concord-kv/concord/concordtest"
	"github.com/concord-kv/concord/internal/keys/pager"
)

func TestRemoveJob(t *testing.T) {
	onCluster(t, 1, func(t *testing.T, c *concordtest.Cluster) {
		ctx, s := t.Context(), c.Node(0)
		q := quietQueue(t, s, "a b c d", RetryDelay(time.Hour, time.Hour))
		next := func(q *Queue) *Job {
			j, err := q.Next(ctx)
			if err != nil {
				t.Fatal(err)
			}
			return j
		}
		outdated := wantJobs(t, q, "a waiting 0; b waiting 0; c waiting 0; d waiting 0")
		running := next(q)
		wantError(t, "Fail", next(q).Fail(ctx, "broken"), nil)
		wantError(t, "last Fail", next(quietQueue(t, s, "", MaxAttempts(1))).Fail(ctx, "broken"), nil)
		for _, j := range outdated[:3] {
			wantError(t, "Remove of the taken job "+string(j.Data), q.Remove(ctx, j), errJobTaken)
		}
		wantError(t, "Done", running.Done(ctx), nil)
		for _, j := range wantJobs(t, q, "d waiting 0; b delayed 1 broken; c dead 1 broken") {
			wantError(t, "Remove", q.Remove(ctx, j), nil)
			wantError(t, "second Remove", q.Remove(ctx, j), errJobTaken)
		}
		if left, err := s.Range(ctx, pager.Prefix("q/")); err != nil || len(left.KVs) > 0 {
			t.Errorf("got %d remaining keys and the error %v, want none", len(left.KVs), err)
		}
	})
}
