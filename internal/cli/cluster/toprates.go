package cluster

import (
	"cmp"
	"slices"
	"time"

	"github.com/concord-kv/concord/client"
	"github.com/concord-kv/concord/kv"
)

// topView contains the cluster state and request rates for one screen of 'concord top'.
type topView struct {
	Time time.Time `json:"time"`
	// IntervalMillis is the time since the previous status sample. For the first sample, it is 0,
	// and so are all rates.
	IntervalMillis int64                `json:"interval_ms"`
	Cluster        string               `json:"cluster_id"`
	Term           uint64               `json:"term"`
	Health         client.ClusterHealth `json:"health"`
	// WriteRate and ReadRate are the writes and reads per second of all members together.
	WriteRate float64     `json:"writes_per_s"`
	ReadRate  float64     `json:"reads_per_s"`
	Revision  int64       `json:"revision"`
	Keys      int64       `json:"keys"`
	Members   []topMember `json:"members"`
}

type topMember struct {
	ID   string `json:"id"`
	Name string `json:"name"`
	Role string `json:"role"`
	// Answered is false if the member did not respond. All fields below, except
	// SilentMillis, are then zero.
	Answered     bool    `json:"answered"`
	SilentMillis int64   `json:"silent_ms"`
	WriteRate    float64 `json:"writes_per_s"`
	ReadRate     float64 `json:"reads_per_s"`
	FailRate     float64 `json:"failed_per_s"`
	// Write, Read and Log are the latencies of write requests, read requests and Raft log writes
	// during the measured interval.
	Write topTimes `json:"write"`
	Read  topTimes `json:"read"`
	Log   topTimes `json:"log_write"`
	topGauges
}

type topGauges struct {
	LagEntries    uint64  `json:"lag_entries"`
	LagMillis     int64   `json:"lag_ms"`
	Waiting       int64   `json:"waiting_calls"`
	Queued        int64   `json:"peer_queue_bytes"`
	Connections   int64   `json:"connections"`
	Watches       int64   `json:"watches"`
	WatchLag      int64   `json:"watch_lag"`
	Processor     float64 `json:"processor"` // CPU usage; 1 means one core
	Resident      int64   `json:"resident_bytes"`
	DiskFree      int64   `json:"disk_free_bytes"`
	LeaderChanges uint64  `json:"leader_changes_total"`
	UpMillis      int64   `json:"up_ms"`
	// Wrong contains the names of the health conditions that the member does not meet.
	Wrong []string `json:"wrong"`
}

// topTimes contains latency quantiles for the interval. They are 0 if there was no
// request.
type topTimes struct {
	P50 int64 `json:"p50_us"`
	P99 int64 `json:"p99_us"`
}

func timesOf(d *kv.DurationHistogram) topTimes {
	return topTimes{d.Quantile(0.5).Microseconds(), d.Quantile(0.99).Microseconds()}
}

type statusSample struct {
	callers kv.CallerReport // only with --callers, which leaves status empty
	status  client.ClusterStatus
	at      time.Time
}

// compareSamples computes the rates between two samples. They are 0 if before is the zero value.
func compareSamples(before, now *statusSample) topView {
	s := &now.status
	v := topView{Time: now.at, Cluster: s.Cluster, Term: s.Term, Health: s.Health, Members: []topMember{}}
	elapsed := time.Duration(0)
	if !before.at.IsZero() {
		elapsed = now.at.Sub(before.at)
	}
	v.IntervalMillis = elapsed.Milliseconds()
	for i := range s.Members {
		m := &s.Members[i]
		old := (*client.MemberReport)(nil)
		for j := range before.status.Members {
			if o := &before.status.Members[j]; o.ID == m.ID && o.Answered && m.Answered && o.Report.Up <= m.Report.Up {
				old = o.Report // otherwise the member was restarted
			}
		}
		row := compareMember(m, old, elapsed)
		v.WriteRate += row.WriteRate
		v.ReadRate += row.ReadRate
		if m.Answered && m.Revision >= v.Revision {
			v.Revision, v.Keys = m.Revision, m.Load.Keys
		}
		v.Members = append(v.Members, row)
	}
	return v
}

// compareMember computes the rates of one member from its current status m and its previous report.
// If there is no previous report (old is nil), all rates are 0.
func compareMember(m *client.MemberStatus, old *client.MemberReport, elapsed time.Duration) topMember {
	out := topMember{ID: m.ID, Name: cmp.Or(m.Name, m.ID), Role: "voter", Answered: m.Answered, SilentMillis: m.SilentMillis}
	if m.Learner {
		out.Role = "learner"
	}
	out.Wrong = []string{}
	if !m.Answered || m.Report == nil {
		out.Answered = false
		return out
	}
	l := &m.Load
	out.Role = m.Report.Role
	out.topGauges = topGauges{
		LagEntries: m.LagEntries, LagMillis: m.LagMillis, Waiting: l.Waiting, Queued: l.Queued,
		Connections: l.Connections, Watches: l.Watches, WatchLag: l.WatchLag,
		Resident: m.Memory.ResidentBytes, DiskFree: m.Disk.FreeBytes,
		LeaderChanges: l.LeaderChanges, UpMillis: m.Up, Wrong: out.Wrong,
	}
	for _, c := range m.Wrong {
		out.Wrong = append(out.Wrong, c.Name)
	}
	if old == nil || elapsed <= 0 {
		return out
	}
	b := &old.Load
	// Compute the interval from the two uptime values of the member. The timestamps of the samples
	// are less precise, because they include the duration of the status requests.
	if uptime := time.Duration(m.Up-old.Up) * time.Millisecond; uptime > 0 {
		elapsed = uptime
	}
	per := func(now, before uint64) float64 { return float64(now-min(before, now)) / elapsed.Seconds() }
	out.WriteRate, out.ReadRate = per(l.Writes.Count, b.Writes.Count), per(l.Reads.Count, b.Reads.Count)
	out.FailRate = per(l.Writes.Failed+l.Reads.Failed, b.Writes.Failed+b.Reads.Failed)
	out.Write, out.Read, out.Log = quantiles(&l.Writes.Latencies, &b.Writes.Latencies), quantiles(&l.Reads.Latencies,
		&b.Reads.Latencies), quantiles(&l.LogWrites, &b.LogWrites)
	if l.ProcessorMillis >= 0 && b.ProcessorMillis >= 0 {
		out.Processor = float64(l.ProcessorMillis-b.ProcessorMillis) / 1000 / elapsed.Seconds()
	}
	return out
}

// quantiles returns the latencies of the requests that finished between two samples.
func quantiles(now, before *client.Latencies) topTimes {
	n, b := now.Durations(), before.Durations()
	d := n.Since(&b)
	return timesOf(&d)
}

// topOrder is a way to sort the members in 'concord top'. The member with the highest value comes
// first, and names break ties. A nil function sorts only by name.
type topOrder struct {
	name  string
	value func(*topMember) float64
}

var topOrders = []topOrder{
	{"name", nil},
	{"writes", func(m *topMember) float64 { return m.WriteRate }},
	{"reads", func(m *topMember) float64 { return m.ReadRate }},
	{"latency", func(m *topMember) float64 { return float64(max(m.Write.P99, m.Read.P99)) }},
	{"log", func(m *topMember) float64 { return float64(m.Log.P99) }},
	{"lag", func(m *topMember) float64 { return float64(m.LagEntries) }},
	{"cpu", func(m *topMember) float64 { return m.Processor }},
	{"memory", func(m *topMember) float64 { return float64(m.Resident) }},
}

func (o topOrder) sort(all []topMember) {
	slices.SortStableFunc(all, func(a, b topMember) int {
		if o.value != nil {
			if c := cmp.Compare(o.value(&b), o.value(&a)); c != 0 {
				return c
			}
		}
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
}

// formatMicros formats a number of microseconds as a duration with about three digits.
func formatMicros(micros int64) string {
	d := time.Duration(micros) * time.Microsecond
	for unit := time.Microsecond; unit <= time.Second; unit *= 1000 {
		if d < 10*unit {
			return d.Round(unit / 100).String()
		}
		if d < 100*unit {
			return d.Round(unit / 10).String()
		}
		if d < 1000*unit {
			return d.Round(unit).String()
		}
	}
	return d.Round(time.Second).String()
}
