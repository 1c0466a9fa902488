package metrics

import "github.com/concord-kv/concord/kv"

var stateFamilies = []Family{
	{
		Name: "concord_log_write_seconds", Kind: Histogram, Topic: topicLog,
		Help:       "Duration of log writes, until the data is durable. One write can contain many entries.",
		histograms: singleHistogram(func(s *sample) *kv.DurationHistogram { return &s.member.Log.Writes }),
	},
	{
		Name: "concord_log_sync_seconds", Help: "Duration of the fdatasync call in a log write.", Kind: Histogram, Topic: topicLog,
		histograms: singleHistogram(func(s *sample) *kv.DurationHistogram { d := s.events.logSyncs.Load(); return &d }),
	},
	{
		Name: "concord_log_entries_total", Help: "Entries written to the log.", Topic: topicLog,
		value: func(s *sample) float64 { return float64(s.member.Log.Entries) },
	},
	{
		Name: "concord_log_written_bytes_total", Help: "Bytes of the entries written to the log.", Topic: topicLog, value: counter(logBytes),
	},
	{
		Name: "concord_log_bytes", Help: "Disk space that the log uses.", Kind: Gauge, Topic: topicLog,
		value: func(s *sample) float64 { return float64(s.member.Log.Size) },
	},
	{
		Name: "concord_log_kept_entries", Kind: Gauge, Topic: topicLog,
		Help:  "Entries in the log, including entries that a snapshot already contains.",
		value: func(s *sample) float64 { return float64(s.member.Log.Last + 1 - s.member.Log.First) },
	},
	{
		Name: "concord_disk_free_bytes", Kind: Gauge, Topic: topicLog,
		Help:  "Disk space available to the data directory. NaN if the operating system does not report it.",
		value: func(s *sample) float64 { return nanIfNegative(s.member.Log.DiskFree) },
	},
	{
		Name: "concord_disk_full", Help: "1 while the disk is full and the member rejects puts, otherwise 0.", Kind: Gauge, Topic: topicLog,
		value: func(s *sample) float64 { return oneIf(s.member.Log.Full) },
	},
	{
		Name: "concord_disk_stalled", Kind: Gauge, Topic: topicLog,
		Help:  "1 while a log write has been running for longer than the election timeout, otherwise 0.",
		value: func(s *sample) float64 { return oneIf(s.member.Log.Stalled) },
	},
	{
		Name: "concord_disk_stalls_total", Topic: topicLog,
		Help:  "Log writes that took longer than the election timeout.",
		value: counter(diskStalls),
	},

	{
		Name: "concord_apply_seconds", Help: "Time to apply a batch of committed entries.", Kind: Histogram, Topic: topicState,
		histograms: singleHistogram(func(s *sample) *kv.DurationHistogram { return &s.member.Apply.Batches }),
	},
	{
		Name: "concord_applied_entries_total", Help: "Entries that this member applied.", Topic: topicState,
		value: func(s *sample) float64 { return float64(s.member.Apply.Entries) },
	},
	{
		Name: "concord_keys", Help: "Number of keys.", Kind: Gauge, Topic: topicState,
		value: func(s *sample) float64 { return float64(s.status.Keys) },
	},
	{
		Name: "concord_versions", Help: "Key versions in memory: current and old versions, and deletions.", Kind: Gauge, Topic: topicState,
		value: func(s *sample) float64 { return float64(s.member.State.Versions) },
	},
	{
		Name: "concord_data_bytes", Kind: Gauge, Topic: topicState, Labels: []string{"kind"},
		Help: "Size of keys and values: current versions (live), and replaced or deleted versions that can still be read (history).",
		values: func(s *sample, put func(v float64, labels ...string)) {
			put(float64(s.status.LiveBytes), "live")
			put(float64(s.status.HistoryBytes), "history")
		},
	},
	{
		Name: "concord_state_memory_bytes",
		Help: "Memory of the state machine outside the Go heap, by content: " +
			"keys, records (versions with their values), tree and hash (the two key indexes), revisions (the revision index) and other.",
		Kind: Gauge, Topic: topicState, Labels: []string{"kind"},
		values: func(s *sample, put func(v float64, labels ...string)) {
			m := &s.member.State
			put(float64(m.Keys), "keys")
			put(float64(m.Records), "records")
			put(float64(m.Tree), "tree")
			put(float64(m.Hash), "hash")
			put(float64(m.Index), "revisions")
			put(float64(max(0, s.status.MemoryBytes-m.Keys-m.Records-m.Tree-m.Hash-m.Index)), "other")
		},
	},
	{
		Name: "concord_state_pinned_bytes", Kind: Gauge, Topic: topicState,
		Help:  "Part of the state machine memory that only running reads and copies still use.",
		value: func(s *sample) float64 { return float64(s.member.State.Pinned) },
	},
	{
		Name: "concord_memory_limit_bytes", Help: "Memory limit of the process. 0 means no limit.", Kind: Gauge, Topic: topicState,
		value: func(s *sample) float64 { return float64(s.member.Memory.Limit) },
	},
	{
		Name: "concord_memory_used_bytes", Kind: Gauge, Topic: topicState,
		Help:  "Memory that counts towards the memory limit. 0 without a limit.",
		value: func(s *sample) float64 { return float64(s.member.Memory.Used) },
	},
	{
		Name: "concord_memory_full", Kind: Gauge, Topic: topicState,
		Help:  "1 while the memory limit is reached and the member rejects writes that need more memory, otherwise 0.",
		value: func(s *sample) float64 { return oneIf(s.member.Memory.Full) },
	},
	{
		Name: "concord_compactions_total", Help: "Compactions that this member applied.", Topic: topicState, value: counter(compactions),
	},
	{
		Name: "concord_compacted_revisions_total", Topic: topicState,
		Help:  "Revisions removed by compactions.",
		value: counter(compactedRevisions),
	},
	{
		Name: "concord_compact_revision", Help: "Oldest revision that can be read.", Kind: Gauge, Topic: topicState,
		value: func(s *sample) float64 { return float64(s.status.CompactRevision) },
	},

	{
		Name: "concord_snapshot_seconds", Help: "Time to write a snapshot of the state.", Kind: Histogram, Topic: topicSnapshots,
		histograms: singleHistogram(func(s *sample) *kv.DurationHistogram { return &s.member.Snapshots.Taken }),
	},
	{
		Name: "concord_snapshot_errors_total", Help: "Failed snapshots.", Topic: topicSnapshots,
		value: func(s *sample) float64 { return float64(s.member.Snapshots.Errors) },
	},
	{
		Name: "concord_snapshot_bytes", Help: "Size of the last snapshot written since the process started.", Kind: Gauge, Topic: topicSnapshots,
		value: func(s *sample) float64 { return float64(s.member.Snapshots.Bytes) },
	},
	{
		Name: "concord_snapshot_installed_total", Topic: topicSnapshots,
		Help:  "Snapshots that this member installed because its log was too far behind.",
		value: counter(snapshotsInstalled),
	},
	{
		Name: "concord_snapshot_send_seconds", Help: "Time to send a snapshot to a peer.", Kind: Histogram, Topic: topicSnapshots,
		histograms: singleHistogram(func(s *sample) *kv.DurationHistogram { d := s.events.snapshotSends.Load(); return &d }),
	},
	{
		Name: "concord_backup_seconds", Help: "Duration of successful backups from this member.", Kind: Histogram, Topic: topicSnapshots,
		histograms: singleHistogram(func(s *sample) *kv.DurationHistogram { d := s.events.backups.Load(); return &d }),
	},
	{
		Name: "concord_backup_errors_total", Help: "Failed backups from this member.", Topic: topicSnapshots, value: counter(backupErrors),
	},
	{
		Name: "concord_backup_last_timestamp_seconds", Kind: Gauge, Topic: topicSnapshots,
		Help:  "Unix time of the last successful backup from this member since it started. 0 if there was none.",
		value: timestamp(lastBackup),
	},
}

func singleHistogram(read func(s *sample) *kv.DurationHistogram) func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) {
	return func(s *sample, put func(d *kv.DurationHistogram, labels ...string)) { put(read(s)) }
}

// timestamp returns a function that reads Events.timestamps[i], in Unix seconds.
func timestamp(i int) func(s *sample) float64 {
	return func(s *sample) float64 { return float64(s.events.timestamps[i].Load()) / 1000 }
}
