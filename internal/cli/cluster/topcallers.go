package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/concord-kv/concord/internal/cli/output"
	"github.com/concord-kv/concord/kv"
)

type callerOrder struct {
	name    string
	compare func(a, b kv.CallerUsage) int
}

var callerOrders = []callerOrder{
	{"load", func(_, _ kv.CallerUsage) int { return 0 }}, // the order of the report
	{"requests", func(a, b kv.CallerUsage) int { return cmp.Compare(b.RequestRate, a.RequestRate) }},
	{"rejected", func(a, b kv.CallerUsage) int {
		return cmp.Or(cmp.Compare(b.RejectedRate, a.RejectedRate), cmp.Compare(b.Rejected, a.Rejected))
	}},
	{"streams", func(a, b kv.CallerUsage) int { return cmp.Compare(b.Streams, a.Streams) }},
	{"watches", func(a, b kv.CallerUsage) int { return cmp.Compare(b.Watches, a.Watches) }},
	{"leases", func(a, b kv.CallerUsage) int { return cmp.Compare(b.Leases, a.Leases) }},
	{"time", func(a, b kv.CallerUsage) int { return cmp.Compare(costOf(b).Seconds, costOf(a).Seconds) }},
	{"bytes", func(a, b kv.CallerUsage) int { return cmp.Compare(costOf(b).Bytes, costOf(a).Bytes) }},
	{"name", func(a, b kv.CallerUsage) int { return cmp.Compare(a.Name, b.Name) }},
}

func (o callerOrder) sorted(r kv.CallerReport) kv.CallerReport {
	r.Callers = slices.SortedStableFunc(slices.Values(r.Callers), o.compare)
	return r
}

// callerLines renders the screen of 'concord top --callers'.
func (s *topScreen) callerLines(r kv.CallerReport) (out []string) {
	add := func(style, text string) { out = append(out, s.paint(style, s.truncate(text, 0))) }
	if s.lastError != "" {
		add(red, "the last update failed: "+s.lastError)
	}
	if len(r.Missing) > 0 {
		add(yellow, "! these members have not reported their callers: "+strings.Join(r.Missing, ", "))
	}
	if r.Truncated {
		add(yellow, fmt.Sprintf("! only the %d busiest callers are shown", kv.MaxCallers))
	}
	rows := make([][]string, len(r.Callers))
	for i, c := range r.Callers {
		rows[i] = []string{c.Name, formatNumber(c.RequestRate), formatNumber(c.RejectedRate)}
		for _, n := range [...]int64{c.Requests, c.Rejected, c.Streams, c.Watches, c.Leases} {
			rows[i] = append(rows[i], formatNumber(float64(n)))
		}
		rows[i] = append(rows[i], output.OrDash(c.Limits.String()))
		rows[i] = append(rows[i], costCells(costOf(c))...)
	}
	var table strings.Builder // it returns no errors
	const header = "CALLER REQ/S REJ/S REQUESTS REJECTED STREAMS WATCHES LEASES LIMITS TIME BYTES LAG ADDRESSES REFUSED"
	_ = output.PrintTable(&table, strings.Fields(header), rows)
	lines := strings.Split(table.String(), "\n")
	add(dim, lines[0])
	for i, c := range r.Callers {
		style := ""
		if c.RejectedRate > 0 || c.Limits.Suspended {
			style = yellow
		}
		add(style, lines[i+1])
	}
	return s.withFooter(out)
}

func costOf(c kv.CallerUsage) *kv.CallerCost { return cmp.Or(c.Cost, new(kv.CallerCost)) }

func costCells(c *kv.CallerCost) []string {
	var refusals []string
	for _, reason := range slices.Sorted(maps.Keys(c.Refusals)) {
		refusals = append(refusals, fmt.Sprintf("%s=%d", strings.ToLower(reason), c.Refusals[reason]))
	}
	return []string{
		kv.FormatDuration(time.Duration(c.Seconds * float64(time.Second))), formatNumber(float64(c.Bytes)), formatNumber(float64(c.WatchLag)),
		output.OrDash(strings.Join(c.Addresses, ",")), output.OrDash(strings.Join(refusals, ",")),
	}
}
