package keys_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/concord-kv/concord/internal/keys/report"
	"github.com/concord-kv/concord/kv"
)

// reportTimes counts the reports of each second.
type reportTimes struct {
	kv.ReaderRegistry
	mu        sync.Mutex
	perSecond map[int64]int
}

func (r *reportTimes) ReportReader(context.Context, kv.ConfigReader) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.perSecond[time.Now().Unix()]++
	return nil
}

func (r *reportTimes) RemoveReader(context.Context, string) error { return nil }

func TestChangeDoesNotSynchronizeReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const programs = 200
		registry := &reportTimes{perSecond: map[int64]int{}}
		changed := time.Now().Unix()
		for range programs {
			r := report.Start(t.Context(), registry, "web", func(err error) { t.Error(err) })
			defer r.Close(false)
			r.Update(func(state *kv.ConfigReader) { state.Prefixes = []string{"app/"} })
		}
		time.Sleep(20 * time.Second)
		registry.mu.Lock()
		defer registry.mu.Unlock()
		for second := range int64(18) {
			if n := registry.perSecond[changed+1+second]; n == 0 || n > programs/2 {
				t.Errorf("%d of %d programs report in second %d after a change", n, programs, 1+second)
			}
		}
	})
}
