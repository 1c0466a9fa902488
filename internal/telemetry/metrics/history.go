package metrics

var historyFamilies = []Family{
	{
		Name: "concord_journal_bytes", Help: "Disk space that the history uses.", Kind: Gauge, Topic: topicHistory,
		value: func(s *sample) float64 { return float64(s.member.Journal.Bytes) },
	},
	{
		Name: "concord_journal_limit_bytes", Kind: Gauge, Topic: topicHistory,
		Help:  "Maximum size of the history on this member. 0 if history is disabled.",
		value: func(s *sample) float64 { return float64(s.member.Journal.Limit) },
	},
	{
		Name: "concord_journal_records", Kind: Gauge, Topic: topicHistory, Labels: []string{"kind"},
		Help: "Records of the history: on this member (stored), in gaps that have not expired (missing), and not yet written (waiting).",
		values: func(s *sample, put func(v float64, labels ...string)) {
			put(float64(s.member.Journal.Records), "stored")
			put(float64(s.member.Journal.Missing), "missing")
			put(float64(s.member.Journal.Waiting), "waiting")
		},
	},
	{
		Name: "concord_journal_copied_records_total", Help: "Missing records that were copied from other members.", Topic: topicHistory,
		value: func(s *sample) float64 { return float64(s.member.Journal.Copied) },
	},
	{
		Name: "concord_journal_errors_total", Help: "Failed writes and damaged files of the history.", Topic: topicHistory,
		value: func(s *sample) float64 { return float64(s.member.Journal.Errors) },
	},
}
