package adminapi

import (
	"math"

	"github.com/concord-kv/concord/kv"
)

// Load contains the load of a member: counters since its start, and current values.
// Clients compute rates from two responses.
type Load struct {
	// ProcessorMillis is the CPU time of the process; -1 if unknown.
	ProcessorMillis int64  `json:"processor_ms_total"`
	LeaderChanges   uint64 `json:"leader_changes_total"`
	// Puts and Deletes count the changes of keys that this member has applied.
	Puts    uint64 `json:"puts_total"`
	Deletes uint64 `json:"deletes_total"`
	Keys    int64  `json:"keys"`
	Leases  int64  `json:"leases"`
	Watches int64  `json:"watches"`
	// WatchLag is the number of revisions by which the slowest watch is behind the store.
	WatchLag int64 `json:"watch_lag"`
	// Waiting is the number of calls that wait for a quorum. Queued is the number of bytes in the
	// send queues to other members. The field Under is the number of all running calls and streams.
	Waiting     int64     `json:"waiting_calls"`
	Queued      int64     `json:"peer_queue_bytes"`
	Under       int64     `json:"calls_under_way"`
	Connections int64     `json:"connections"`
	LogWrites   Latencies `json:"log_writes"`
	Reads       Calls     `json:"reads"`
	Writes      Calls     `json:"writes"`
}

// Calls counts finished client calls.
type Calls struct {
	Failed uint64 `json:"failed_total"`
	Latencies
}

// Latencies is a histogram of durations.
type Latencies struct {
	Count     uint64 `json:"count_total"`
	SumMicros int64  `json:"sum_us_total"`
	// Cells contains the buckets of the histogram in ascending order. Empty buckets are
	// omitted.
	Cells []Bucket `json:"cells"`
}

// Bucket is one bucket of a histogram. UpTo is its upper bound in seconds; 0 means
// infinity.
type Bucket struct {
	UpTo  float64 `json:"up_to_s"`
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

func fromCalls(c *kv.CallStats) Calls { return Calls{c.Failed, fromDurations(&c.Took)} }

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

// Condition is a condition that affects a member.
type Condition struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
	Next   string `json:"next"`
	// Minor is true if the member still serves requests while it has this problem.
	Minor bool `json:"minor"`
}

func fromConditions(all []kv.Condition) []Condition {
	out := []Condition{}
	for _, c := range all {
		out = append(out, Condition(c))
	}
	return out
}
