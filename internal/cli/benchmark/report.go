package benchmark

import (
	"fmt"
	"io"
	"math"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cli/bench"
	"github.com/concord-kv/concord/internal/cli/cmdutil"
	"github.com/concord-kv/concord/internal/cli/output"
)

// report is the JSON output.
type report struct {
	Clients     int               `json:"clients"`
	Connections int               `json:"connections"`
	Rate        float64           `json:"rate,omitempty"`
	Seconds     float64           `json:"seconds_per_round"`
	Rounds      int               `json:"rounds"`
	Keys        int               `json:"keys"`
	ValueBytes  int64             `json:"value_bytes"`
	Watches     int               `json:"watches"`
	Operations  []operationReport `json:"operations"`
}

type operationReport struct {
	Name     string          `json:"name"`
	Clusters []clusterReport `json:"clusters"`
	// The ratios compare two clusters. For each repetition of the benchmark, the result of the
	// first cluster is divided by that of the second.
	RateRatio *bench.Spread `json:"calls_per_second_ratio,omitempty"`
	P99Ratio  *bench.Spread `json:"p99_ratio,omitempty"`
}

// clusterReport contains the benchmark results of one operation on one cluster, combined over all
// repetitions.
type clusterReport struct {
	Endpoints string   `json:"endpoints"`
	Calls     int64    `json:"calls"`
	Missed    int64    `json:"missed"`
	Rate      float64  `json:"calls_per_second"`
	P50       float64  `json:"p50_ms"`
	P90       float64  `json:"p90_ms"`
	P99       float64  `json:"p99_ms"`
	Max       float64  `json:"max_ms"`
	Histogram []bucket `json:"histogram"`
}

// bucket is a bucket of a latency histogram. It counts the calls whose latency is above UpTo of the
// previous bucket, and at most its own UpTo.
type bucket struct {
	UpTo  float64 `json:"up_to_ms"`
	Calls int64   `json:"calls"`
}

func newReport(o *options) *report {
	return &report{
		Clients: o.load.Clients, Connections: min(o.connections, o.load.Clients), Rate: o.load.Rate, Seconds: o.load.Duration.Seconds(),
		Rounds: o.rounds, Keys: o.keys, ValueBytes: int64(o.value), Watches: o.watches,
	}
}

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }

func roundRatio(ratio float64) float64 { return math.Round(1000*ratio) / 1000 }

func (r *report) add(name string, targets []*target, rounds [][]*bench.Result) {
	op := operationReport{Name: name}
	for i, t := range targets {
		all := new(bench.Result)
		for _, round := range rounds[i] {
			all.Add(round)
		}
		quantile := func(q float64) float64 { return milliseconds(all.Latency.Quantile(q)) }
		op.Clusters = append(op.Clusters, clusterReport{
			Endpoints: t.name, Calls: all.Latency.Count(), Missed: all.Missed, Rate: math.Round(all.Rate()*10) / 10,
			P50: quantile(0.5), P90: quantile(0.9), P99: quantile(0.99), Max: quantile(1), Histogram: buckets(&all.Latency),
		})
	}
	if len(targets) == 2 {
		ratio := func(value func(*bench.Result) float64) *bench.Spread {
			var ratios []float64
			for i := range rounds[0] {
				ratios = append(ratios, value(rounds[0][i])/value(rounds[1][i]))
			}
			spread := bench.SpreadOf(ratios)
			return &bench.Spread{Median: roundRatio(spread.Median), Min: roundRatio(spread.Min), Max: roundRatio(spread.Max)}
		}
		op.RateRatio = ratio((*bench.Result).Rate)
		op.P99Ratio = ratio(func(r *bench.Result) float64 { return float64(max(1, r.Latency.Quantile(0.99))) })
	}
	r.Operations = append(r.Operations, op)
}

// buckets converts h to buckets with the bounds 10, 20, 50, 100 µs and so on. The buckets cover the
// range from the fastest call to the slowest.
func buckets(h *bench.Histogram) (all []bucket) {
	total, counted := h.Count(), int64(0)
	for decade := 10 * time.Microsecond; counted < total; decade *= 10 {
		for _, limit := range []time.Duration{decade, 2 * decade, 5 * decade} {
			if n := h.CountUpTo(limit); n > 0 && counted < total {
				all, counted = append(all, bucket{milliseconds(limit), n - counted}), n
			}
		}
	}
	return all
}

func (r *report) print(p *cmdutil.Printer) error {
	if p.Format == "json" {
		return output.PrintJSON(p.Out, r)
	}
	header, compared := []string{"OPERATION", "CALLS/S", "P50", "P90", "P99", "MAX"}, len(r.Operations[0].Clusters) == 2
	if compared {
		header = append(header, "CLUSTER")
	}
	var rows, ratios [][]string
	for _, op := range r.Operations {
		for _, c := range op.Clusters {
			c.printHistogram(p.Out, op.Name)
			row := []string{op.Name, fmt.Sprintf("%.0f", c.Rate), latency(c.P50), latency(c.P90), latency(c.P99), latency(c.Max), c.Endpoints}
			rows = append(rows, row[:len(header)])
		}
		if compared {
			ratios = append(ratios, []string{op.Name, formatRatio(op.RateRatio), formatRatio(op.P99Ratio)})
		}
	}
	fmt.Fprintf(p.Out, "clients: %d, connections: %d, keys: %d of %s, rounds: %d of %v s\n",
		r.Clients, r.Connections, r.Keys, output.FormatBytes(r.ValueBytes), r.Rounds, r.Seconds)
	if err := output.PrintTable(p.Out, header, rows); err != nil || !compared {
		return err
	}
	fmt.Fprintln(p.Out, "\nThe first cluster divided by the second: median and range of the rounds.")
	return output.PrintTable(p.Out, []string{"OPERATION", "CALLS/S", "P99"}, ratios)
}

func (c *clusterReport) printHistogram(w io.Writer, operation string) {
	fmt.Fprintf(w, "%s on %s: %s\n", operation, output.ReplaceUnprintable(c.Endpoints), output.Count(int(c.Calls), "call"))
	for _, b := range c.Histogram {
		share := float64(b.Calls) / float64(c.Calls)
		line := fmt.Sprintf("  up to %8s %5.1f %%  %s", latency(b.UpTo), 100*share, strings.Repeat("#", int(math.Ceil(share*barWidth))))
		fmt.Fprintln(w, strings.TrimRight(line, " "))
	}
	if c.Missed > 0 {
		fmt.Fprintf(w, "  %d further calls were due, but all clients were busy until the end; lower --rate or raise --clients\n", c.Missed)
	}
	fmt.Fprintln(w)
}

func latency(ms float64) string {
	if ms >= 100 {
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.3g ms", ms)
}

func formatRatio(s *bench.Spread) string {
	return fmt.Sprintf("%.2f (%.2f to %.2f)", s.Median, s.Min, s.Max)
}
