package metrics

import "github.com/concord-kv/concord/kv"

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
		Name: "concord_quota_used_ratio", Kind: Gauge, Topic: topicState, Labels: []string{"prefix", "limit"},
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
