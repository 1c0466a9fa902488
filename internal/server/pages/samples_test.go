package pages

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/kv"
)

func TestLastHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes kv.DurationRecorder
		r := NewLoadRecorder(LoadSource{
			Status: func() kv.Status { return kv.Status{MemoryBytes: 7} },
			Server: func() kv.ServerStats {
				took := writes.Load()
				return kv.ServerStats{Writes: kv.CallStats{Took: took, Failed: took.Count() / 5}}
			},
		})
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go r.Run(ctx)
		time.Sleep(2*time.Hour + time.Second)
		for range 50 {
			writes.Add(2 * time.Millisecond)
		}
		time.Sleep(13 * time.Second)
		all := r.Recent().Samples
		if len(all) != 361 || all[0].AgeMillis != 3594_000 {
			t.Fatalf("got %d samples from %d ms ago, want 361 from 3594000 ms ago", len(all), all[0].AgeMillis)
		}
		if s := all[359]; s.Writes != 5 || s.WriteMicros < 1800 || s.WriteMicros > 2200 || s.Reads != 0 || s.StateBytes != 7 {
			t.Errorf("got %+v, want 5 writes per second of 2 ms, no reads and 7 bytes", s)
		}
		if all[359].FailedWrites != 1 || all[360].FailedWrites != 0 {
			t.Errorf("got %+v, want 1 failed write per second, and then none", all[359:])
		}
		if s := all[360]; s.Writes != 0 || s.AgeMillis != 0 {
			t.Errorf("got %+v, want a current sample without writes", s)
		}
	})
}
