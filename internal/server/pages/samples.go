package pages

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/concord-kv/concord/internal/api/wire"
	"github.com/concord-kv/concord/internal/sys/wakeup"
	"github.com/concord-kv/concord/kv"
)

const (
	sampleInterval  = 10 * time.Second
	retainedSamples = int(time.Hour / sampleInterval)
	// minRatePeriod is the minimum period over which a rate is measured. In a shorter period, a
	// single request would look like a high rate.
	minRatePeriod = time.Second
)

// LoadSource provides the status and the counters that a [LoadRecorder] samples. The field Member
// may be nil.
type LoadSource struct {
	Status func() kv.Status
	Member kv.StatsReporter
	Server func() kv.ServerStats
}

// LoadRecorder stores samples of a member's load for the last hour, so that the console can draw
// charts without a monitoring system. Its methods are safe for concurrent use.
type LoadRecorder struct {
	source LoadSource

	mu      sync.Mutex
	records []timedSample  // oldest first
	served  kv.ServerStats // at the last record
}

type timedSample struct {
	at time.Time
	wire.Sample
}

// NewLoadRecorder returns a recorder without samples.
func NewLoadRecorder(s LoadSource) *LoadRecorder { return &LoadRecorder{source: s} }

// Run records samples until ctx ends.
func (r *LoadRecorder) Run(ctx context.Context) {
	for {
		r.record()
		select {
		case <-ctx.Done():
			return
		case <-wakeup.After(sampleInterval):
		}
	}
}

func (r *LoadRecorder) record() {
	r.mu.Lock()
	defer r.mu.Unlock()
	next, served := r.measure()
	if len(r.records) == retainedSamples {
		r.records = slices.Delete(r.records, 0, 1)
	}
	r.records, r.served = append(r.records, next), served
}

// measure returns a new sample of the member's load, which covers the time since the newest
// recorded sample. It also returns the server's current counters. The caller holds mu.
func (r *LoadRecorder) measure() (timedSample, kv.ServerStats) {
	served := r.source.Server()
	out := timedSample{time.Now(), wire.Sample{StateBytes: r.source.Status().MemoryBytes, ResidentBytes: -1, FreeBytes: -1}}
	if r.source.Member != nil {
		f := r.source.Member.Figures()
		out.ResidentBytes, out.LogBytes, out.SnapshotBytes, out.FreeBytes = f.Resident, f.Log.Size, f.Snapshots.Bytes, f.Log.DiskFree
	}
	if len(r.records) > 0 {
		took := max(out.at.Sub(r.records[len(r.records)-1].at), minRatePeriod)
		out.Reads, out.FailedReads, out.ReadMicros = load(&served.Reads, &r.served.Reads, took)
		out.Writes, out.FailedWrites, out.WriteMicros = load(&served.Writes, &r.served.Writes, took)
	}
	return out, served
}

// load returns the calls per second, the failed calls per second, and the 99th percentile of the
// latency. The arguments are two readings of the call counters, and the time between these
// readings.
func load(now, before *kv.CallStats, took time.Duration) (all, failed float64, p99Micros int64) {
	rate := func(n float64) float64 { return math.Round(100*n/took.Seconds()) / 100 }
	calls := now.Took.Since(&before.Took)
	return rate(float64(calls.Count())), rate(float64(now.Failed - before.Failed)), calls.Quantile(0.99).Microseconds()
}

// Recent returns the recorded samples of the member's load, oldest first. The result ends with an
// extra sample for the time since the last recording, unless that time is very short.
func (r *LoadRecorder) Recent() wire.Samples {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, _ := r.measure()
	out := make([]wire.Sample, 0, len(r.records)+1)
	for _, x := range r.records {
		x.AgeMillis = now.at.Sub(x.at).Milliseconds()
		out = append(out, x.Sample)
	}
	if len(out) == 0 || out[len(out)-1].AgeMillis >= minRatePeriod.Milliseconds() {
		out = append(out, now.Sample)
	}
	return wire.Samples{Samples: out}
}
