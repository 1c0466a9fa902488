package wire

import (
	"math"

	"github.com/concord-kv/concord/kv"
)

// Load contains measurements of the load on a member. Clients compute rates from the difference
// between two responses.
type Load struct {
	_               struct{}  `doc:"Counters since the start of the member, whose names end with _total, and current values."`
	ProcessorMillis int64     `json:"processor_ms_total" doc:"The CPU time of the process; -1 if unknown."`
	LeaderChanges   uint64    `json:"leader_changes_total"`
	Puts            uint64    `json:"puts_total" doc:"The number of puts that the member has applied."`
	Deletes         uint64    `json:"deletes_total"`
	Keys            int64     `json:"keys"`
	Leases          int64     `json:"leases"`
	Watches         int64     `json:"watches"`
	WatchLag        int64     `json:"watch_lag" doc:"The number of revisions that the slowest watch is behind."`
	Waiting         int64     `json:"waiting_calls" doc:"Calls that wait for a quorum."`
	Queued          int64     `json:"peer_queue_bytes" doc:"Bytes in the send queues to other members."`
	Under           int64     `json:"calls_under_way" doc:"Running calls and streams of clients."`
	Connections     int64     `json:"connections" doc:"Client connections."`
	LogWrites       Latencies `json:"log_writes"`
	Reads           Calls     `json:"reads"`
	Writes          Calls     `json:"writes"`
}

// Calls counts finished client calls.
type Calls struct {
	_      struct{} `doc:"Finished calls of the member's clients."`
	Failed uint64   `json:"failed_total"`
	Latencies
}

// Latencies is a histogram of durations.
type Latencies struct {
	Count     uint64   `json:"count_total"`
	SumMicros int64    `json:"sum_us_total"`
	Cells     []Bucket `json:"cells" doc:"The non-empty histogram buckets, in ascending order."`
}

// Bucket is one bucket of a histogram.
type Bucket struct {
	UpTo  float64 `json:"up_to_s" doc:"The upper bound in seconds; 0 means no bound."`
	Count uint64  `json:"count_total"`
}

func fromDurations(d *kv.DurationHistogram) Latencies {
	t := Latencies{Count: d.Count(), SumMicros: d.Sum.Microseconds(), Cells: []Bucket{}}
	for i, n := range d.Counts {
		if n == 0 {
			continue
		}
		c := Bucket{kv.DurationBucketBound(i), n}
		if math.IsInf(c.UpTo, 1) {
			c.UpTo = 0
		}
		t.Cells = append(t.Cells, c)
	}
	return t
}

// Durations converts t to a [kv.DurationHistogram]. It ignores a bucket if the histograms of this
// Concord version have no bucket with the same upper bound.
func (t *Latencies) Durations() (d kv.DurationHistogram) {
	next := 0
	for _, c := range t.Cells {
		if c.UpTo == 0 {
			c.UpTo = math.Inf(1)
		}
		for next < len(d.Counts)-1 && kv.DurationBucketBound(next) < c.UpTo {
			next++
		}
		if kv.DurationBucketBound(next) == c.UpTo {
			d.Counts[next] += c.Count
		}
	}
	return d
}

func fromCalls(c *kv.CallStats) Calls {
	return Calls{Failed: c.Failed, Latencies: fromDurations(&c.Took)}
}

func fromReport(r *kv.MemberReport) Load {
	f, s := &r.Figures, &r.Served
	l := Load{
		ProcessorMillis: r.Processor.Milliseconds(), LeaderChanges: f.LeaderChanges,
		Puts: f.State.Puts, Deletes: f.State.Deletes, Keys: r.Keys, Leases: f.Leases.Live,
		Watches: f.Watches.Open, WatchLag: f.Watches.Lag,
		Waiting: f.Proposals.Waiting, Under: s.Under, Connections: s.Connections,
		LogWrites: fromDurations(&f.Log.Writes), Reads: fromCalls(&s.Reads), Writes: fromCalls(&s.Writes),
	}
	if r.Processor < 0 {
		l.ProcessorMillis = -1
	}
	for i := range f.Peers {
		l.Queued += f.Peers[i].Queued
	}
	return l
}
