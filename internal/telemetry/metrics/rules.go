package metrics

import (
	"cmp"
	"slices"

	dto "github.com/prometheus/client_model/go"

	"github.com/concord-kv/concord/kv"
)

const quotaUsedRatio = "concord_quota_used_ratio"

var ruleFamilies = []Family{
	{
		Name: "concord_findings", Kind: Gauge, Topic: topicState, Labels: []string{"kind", "severity"},
		Help: "Current findings of concord doctor that this member has measured.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			for kind, n := range s.member.Findings { // the registry sorts them
				put(float64(n), kind, kv.NewFinding(kind, "", "", "").Severity)
			}
		},
	},
	{
		Name: quotaUsedRatio, Kind: Gauge, Topic: topicState, Labels: []string{"prefix", "limit"},
		Help: "Use of a quota as a fraction of its limit for bytes or keys. At 1, the prefix cannot grow.",
		values: func(s *sample, put func(v float64, labels ...string)) {
			for _, q := range s.member.Quotas {
				if q.MaxBytes > 0 {
					put(float64(q.Bytes)/float64(q.MaxBytes), q.Prefix, "bytes")
				}
				if q.MaxKeys > 0 {
					put(float64(q.Keys)/float64(q.MaxKeys), q.Prefix, "keys")
				}
			}
		},
	},
	{
		Name: "concord_schema_violations_total", Topic: topicState, Labels: []string{"mode"},
		Help: "Transactions through this member that violated a schema, and were rejected (enforce) or not (warn).",
		values: func(s *sample, put func(v float64, labels ...string)) {
			put(float64(s.member.SchemaRejections), "enforce")
			put(float64(s.member.SchemaWarnings), "warn")
		},
	},
}

// hidePrefixes removes the key prefixes from a quota metric. For each kind of limit (bytes and
// keys), it keeps only the quota with the highest usage, and replaces its prefix with "(hidden)".
// An alert about a full quota therefore still fires.
func hidePrefixes(f *dto.MetricFamily) {
	slices.SortStableFunc(f.Metric, func(a, b *dto.Metric) int { return cmp.Compare(b.GetGauge().GetValue(), a.GetGauge().GetValue()) })
	var fullest []*dto.Metric
	for _, limit := range []string{"bytes", "keys"} {
		hasLimit := func(l *dto.LabelPair) bool { return l.GetName() == "limit" && l.GetValue() == limit }
		at := slices.IndexFunc(f.Metric, func(m *dto.Metric) bool { return slices.ContainsFunc(m.Label, hasLimit) })
		if at < 0 {
			continue
		}
		labels := []*dto.LabelPair{{Name: new("limit"), Value: new(limit)}, {Name: new("prefix"), Value: new("(hidden)")}}
		fullest = append(fullest, &dto.Metric{Label: labels, Gauge: f.Metric[at].Gauge})
	}
	f.Metric = fullest
}
